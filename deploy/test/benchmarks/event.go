package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// event is something that takes much of a cluster. run returns when it is over.
type event struct {
	title        func(Meanwhile) string
	grows        bool // the cluster, by a member
	prepare, run func(context.Context, *scene) error
}

// events by name, as --events takes them.
var events = map[string]event{
	"nothing":    {title: func(Meanwhile) string { return "no event" }, prepare: fillKeys, run: nothing},
	"list":       {title: listTitle, prepare: fillKeys, run: list},
	"compact":    {title: titled("half of the history of %d keys is compacted", keysOf), prepare: overwrite, run: compact},
	"defragment": {title: titled("space of %d overwritten keys is reclaimed", keysOf), prepare: fragment, run: defragment},
	"snapshot":   {title: titled("a snapshot of %d keys is read", keysOf), prepare: fillKeys, run: snapshot},
	"expire":     {title: titled("%d leases expire within a second", func(c Meanwhile) int { return c.Leases }), prepare: grant, run: expire},
	"catch-up":   {title: titled("a watcher reads %d revisions with prev_kv", func(c Meanwhile) int { return c.Revisions }), prepare: makeHistory, run: catchUp},
	"join":       {title: titled("a member joins and receives %d MiB", func(c Meanwhile) int { return c.FillMiB }), grows: true, prepare: fillBytes, run: join},
}

func eventNames() []string { return slices.Sorted(maps.Keys(events)) }

func titled(format string, n func(Meanwhile) int) func(Meanwhile) string {
	return func(c Meanwhile) string { return fmt.Sprintf(format, n(c)) }
}

func keysOf(c Meanwhile) int { return c.Keys }

// scene is where an event happens.
type scene struct {
	*fixture
	cfg     Meanwhile
	history *bench.Load  // catching up: what was written
	gone    <-chan error // expiry: when the last key is
}

// load is the scene as workloads know it.
func (s *scene) load() *bench.Load {
	const keySize, valueSize, clients = 32, 256, 32
	return bench.NewLoad(bench.Config{Keys: s.cfg.Keys, KeySize: keySize, ValueSize: valueSize, Clients: clients}, s.client)
}

func fillKeys(ctx context.Context, s *scene) error { return bench.Fill(ctx, s.load()) }

func nothing(ctx context.Context, s *scene) error { return clock.Sleep(ctx, s.cfg.Last) }

func listTitle(c Meanwhile) string {
	title := fmt.Sprintf("clients list %d keys without pause", c.Keys)
	if c.ListRate > 0 {
		title = fmt.Sprintf("clients list %d keys %v times per second", c.Keys, c.ListRate)
	}
	if c.Elsewhere {
		title += ", elsewhere"
	}
	return title
}

// list reads all keys from some clients at once, for a while. They are a process of their
// own: else whoever puts and gets would share connections, cores and garbage with them.
func list(ctx context.Context, s *scene) error {
	program, err := s.bins.Of(ctx, harness.Compact)
	if err != nil {
		return err
	}
	clients, sized := strconv.Itoa(s.cfg.Lists), s.load().Config
	endpoints := strings.Join(s.cluster.Endpoints(), ",")
	args := []string{program, "bench", "--workloads=range-all", "--endpoints=" + endpoints,
		"--conns=" + clients, "--clients=" + clients, "--total=0", "--duration=" + s.cfg.Last.String(), fmt.Sprintf("--rate=%v", s.cfg.ListRate),
		fmt.Sprintf("--keys=%d", sized.Keys), fmt.Sprintf("--key-size=%d", sized.KeySize), fmt.Sprintf("--value-size=%d", sized.ValueSize)}
	if s.cfg.Elsewhere {
		args = append([]string{"chrt", "--idle", "0"}, args...)
	}
	lister := exec.CommandContext(ctx, args[0], args[1:]...)
	lister.Env = append(lister.Environ(), bench.StartedVariable+"="+endpoints)
	out, err := lister.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// overwrite gives every key a second version, one revision each.
func overwrite(ctx context.Context, s *scene) error {
	l := s.load()
	if err := bench.Fill(ctx, l); err != nil {
		return err
	}
	return l.PutRevisions(ctx, s.cfg.Keys, l.Config.Clients)
}

func compact(ctx context.Context, s *scene) error {
	now, err := s.client.Get(ctx, bench.KeyPrefix)
	if err != nil {
		return err
	}
	_, err = s.client.Compact(ctx, now.Header.Revision-int64(s.cfg.Keys)/2, clientv3.WithCompactPhysical())
	return err
}

func fragment(ctx context.Context, s *scene) error {
	if err := overwrite(ctx, s); err != nil {
		return err
	}
	return compact(ctx, s)
}

// defragment does what etcd's operators do: one member after another.
func defragment(ctx context.Context, s *scene) error {
	for _, endpoint := range s.cluster.Endpoints() {
		if _, err := s.client.Defragment(ctx, endpoint); err != nil {
			return err
		}
	}
	return nil
}

func snapshot(ctx context.Context, s *scene) error {
	r, err := s.client.Snapshot(ctx)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close())
}

func makeHistory(ctx context.Context, s *scene) error {
	s.history = s.load()
	s.history.Config.Total, s.history.Config.Watchers = s.cfg.Revisions, 1
	return bench.WritePast(ctx, s.history)
}

// catchUp has a connection of its own, or others would stand behind its responses.
func catchUp(ctx context.Context, s *scene) error {
	cl, err := s.connect()
	if err != nil {
		return err
	}
	s.history.Clients = []*clientv3.Client{cl}
	_, err = bench.RunWatchPast(ctx, s.history)
	return err
}

const leasePrefix = "leased/"

// grant makes leases with a key each that end within the same second, and waits
// until shortly before.
func grant(ctx context.Context, s *scene) error {
	const perLease, spare, callers = time.Millisecond / 4, 2 * time.Second, 512
	end := time.Now().Add(time.Duration(s.cfg.Leases)*perLease + s.cfg.Rest + spare)
	err := bench.Times(ctx, s.cfg.Leases, callers, func(ctx context.Context, n int) error {
		lease, err := s.client.Grant(ctx, int64(time.Until(end)/time.Second)+1)
		if err != nil {
			return err
		}
		_, err = s.client.Put(ctx, fmt.Sprintf("%s%d/%d", leasePrefix, n%callers, n/callers), "", clientv3.WithLease(lease.ID))
		return err
	})
	if err != nil {
		return err
	}
	if late := time.Since(end); late > 0 {
		return fmt.Errorf("granting the leases finished %v after the first leases had expired; increase --rest", late)
	}
	s.gone = s.watchGone(ctx)
	return clock.Sleep(ctx, time.Until(end.Add(-s.cfg.Rest)))
}

// watchGone tells when as many keys were deleted as there are leases.
func (s *scene) watchGone(ctx context.Context) <-chan error {
	gone := make(chan error, 1)
	deleted := s.client.Watch(ctx, leasePrefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	go func() {
		for left := s.cfg.Leases; left > 0; {
			resp, ok := <-deleted
			if !ok || resp.Err() != nil {
				gone <- fmt.Errorf("watch of leased keys: %w", errors.Join(ctx.Err(), resp.Err()))
				return
			}
			left -= len(resp.Events)
		}
		gone <- nil
	}()
	return gone
}

func expire(_ context.Context, s *scene) error { return <-s.gone } // which ends with the context

// fillBytes writes values that cannot be compressed.
func fillBytes(ctx context.Context, s *scene) error {
	const valueBytes, callers = 64 << 10, 32
	return bench.Times(ctx, s.cfg.FillMiB<<20/valueBytes, callers, func(ctx context.Context, n int) error {
		value := make([]byte, valueBytes)
		_, _ = rand.Read(value) // it never fails
		_, err := s.client.Put(ctx, fmt.Sprintf("large/%d/%d", n%callers, n/callers), string(value))
		return err
	})
}

// join adds a learner and is over when it has become a voter.
func join(ctx context.Context, s *scene) error {
	const again = 100 * time.Millisecond
	if _, err := s.cluster.Grow(ctx, true); err != nil {
		return err
	}
	list, err := s.client.MemberList(ctx)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(list.Members, func(m *etcdserverpb.Member) bool { return m.IsLearner })
	if at < 0 {
		return nil // it was quick
	}
	for {
		_, err := s.client.MemberPromote(ctx, list.Members[at].ID)
		if !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			return err
		}
		if err := clock.Sleep(ctx, again); err != nil {
			return err
		}
	}
}
