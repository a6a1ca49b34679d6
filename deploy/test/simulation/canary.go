package simulation

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// canary is a key that is written before the first fault. Every state of the cluster has it, whatever writes are lost
// later. After each loss of writes, it gets a new value.
const canary = "canary"

// served is what clients have seen since a loss of writes.
type served struct {
	// revision is that of a recent linearizable read.
	revision atomic.Int64
	// mark is the canary's new value. marked is true once the cluster has acknowledged it.
	mark   string
	marked atomic.Bool
	// beyondLineage is true after a rollback across more leaders than a lineage holds.
	beyondLineage atomic.Bool
}

func newServed() *served {
	return &served{mark: time.Now().Format(time.TimeOnly + ".000")}
}

// markCanary writes the canary's new value. Every later linearizable read must return it.
func (w *world) markCanary(ctx context.Context) error {
	s := w.served.Load()
	resp, err := w.client.Put(ctx, canary, s.mark)
	if errors.Is(err, rpctypes.ErrInvalidAuthToken) { // a restore or a forced recovery has created another cluster
		return errors.Join(err, w.logIn(ctx))
	}
	if err == nil {
		w.journal.say("the first write after the loss has the revision %d", resp.Header.Revision)
		s.marked.Store(true)
	}
	return err
}

// checkRead fails if a linearizable read lacks the canary or its acknowledged value, or returns a lower revision than
// an earlier read. After a rollback beyond the lineage, a lost value is a stated limit, which ends the run without a finding.
func (w *world) checkRead(ctx context.Context, m *machine, client *clientv3.Client) {
	s := w.served.Load()
	before, marked := s.revision.Load(), s.marked.Load()
	resp, err := client.Get(ctx, canary)
	switch {
	case err != nil:
	case len(resp.Kvs) == 0:
		w.fail("%s serves revision %d without the cluster's data", m, resp.Header.Revision)
	case w.served.Load() != s:
	case marked && string(resp.Kvs[0].Value) != s.mark && s.beyondLineage.Load():
		w.journal.count("a member overwrites newer writes after a rollback beyond the lineage")
		w.findings <- ""
	case marked && string(resp.Kvs[0].Value) != s.mark:
		w.fail("%s serves revision %d without a write that was acknowledged after the loss%s", m, resp.Header.Revision, w.describe())
	case resp.Header.Revision < before:
		w.fail("%s serves revision %d, after revision %d had been seen%s", m, resp.Header.Revision, before, w.describe())
	default:
		s.revision.Store(resp.Header.Revision)
	}
}
