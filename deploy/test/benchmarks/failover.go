package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	failoverTitle         = "SIGKILL of the leader, 100 puts per second"
	failoverPutsPerSecond = 100
	// Puts start for failoverLead before the kill and for failoverTail after it.
	failoverLead = time.Second
	failoverTail = 4 * time.Second
	// failoverPutTimeout is longer than the request timeout of the servers, so that their errors come first.
	failoverPutTimeout = 10 * time.Second
)

// runFailoverScenario kills the leader while one client with all endpoints sends puts at a constant rate.
// In a split cluster it kills only the leader's consensusd. The trial fails if no election has followed.
func runFailoverScenario(ctx context.Context, t *trial) []float64 {
	var (
		mu        sync.Mutex
		succeeded []time.Time
		failed    int
	)
	leader, _, err := t.cluster.Leader(ctx)
	term, errTerm := t.raftTerm(ctx)
	if t.err = errors.Join(err, errTerm); t.err != nil {
		return nil
	}
	victim := t.cluster.DataProcesses(fmt.Sprintf("m%d", leader))[0]
	puts := t.startPulse(ctx, failoverPutsPerSecond, func(_ context.Context, n int) error {
		// A put outlasts the end of the pulse, so that a put without a response counts as failed.
		ctx, cancel := context.WithTimeout(ctx, failoverPutTimeout)
		defer cancel()
		_, err := t.client.Put(ctx, podKey(n), randomValue(podValueBytes))
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed++
		} else {
			succeeded = append(succeeded, time.Now())
		}
		return err
	})
	errLead := clock.Sleep(ctx, failoverLead)
	killed := time.Now()
	t.err = errors.Join(errLead, t.cluster.Kill(ctx, victim), clock.Sleep(ctx, failoverTail))
	ended := time.Now()
	puts.stop()
	newTerm, err := t.raftTerm(ctx)
	if err == nil && newTerm == term {
		err = fmt.Errorf("the kill of %s caused no election", victim)
	}
	t.err = errors.Join(t.err, err)
	return []float64{longestGap(succeeded, killed, ended).Seconds(), float64(failed)}
}

// raftTerm returns the term of a linearizable read.
func (t *trial) raftTerm(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, failoverPutTimeout)
	defer cancel()
	r, err := t.client.Get(ctx, podKey(0))
	if err != nil {
		return 0, fmt.Errorf("read the Raft term: %w", err)
	}
	return r.Header.RaftTerm, nil
}

// longestGap returns the longest interval without an event that starts between from and to. The events are
// sorted. If no event follows to, the last interval ends there.
func longestGap(events []time.Time, from, to time.Time) (longest time.Duration) {
	first, _ := slices.BinarySearchFunc(events, from, time.Time.Compare)
	for _, e := range events[first:] {
		if from.After(to) {
			break
		}
		longest, from = max(longest, e.Sub(from)), e
	}
	return max(longest, to.Sub(from))
}
