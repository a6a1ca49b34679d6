package apply_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// TestPreviewAgreesWithMachine previews the next entries at each position of random logs, and compares the pending
// changes with the results of these entries.
func TestPreviewAgreesWithMachine(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many seeds")
	}
	succeeded := make(map[logpb.Command_Kind]bool)
	for seed := range uint64(12) {
		t.Logf("seed %d", seed)
		g := generate(t, seed)
		previewLog(t, g, rand.New(rand.NewPCG(seed, 7)))
		for _, result := range g.results {
			for _, c := range result.decided {
				succeeded[c.Kind] = succeeded[c.Kind] || c.refusal == ""
			}
		}
	}
	for number, name := range logpb.Command_Kind_name {
		kind := logpb.Command_Kind(number)
		want := kind != logpb.Command_KIND_UNSPECIFIED && kind != logpb.Command_SESSION_OPEN
		if succeeded[kind] != want {
			t.Errorf("a generated %s has succeeded within a session: %t, want %t", name, succeeded[kind], want)
		}
	}
}

// previewLog applies the generator's log to a second store, which sometimes restarts. Each Preview starts before a few
// entries are applied and runs afterwards, so that the Machine is ahead of it.
func previewLog(t *testing.T, g *generator, r *rand.Rand) {
	w := newWorld(t, true)
	metrics := outcome.Metrics{Bytes: prometheus.NewGauge(prometheus.GaugeOpts{})}
	hub := outcome.NewHub(0, nil, metrics)
	at := len(g.log) - generatedEntries
	w.log = g.log[:at]
	hub.Apply(w.apply().Outcomes, nil, 1)
	for at < len(g.log) {
		if r.IntN(50) == 0 {
			w.checkpoint()
			w.state, w.machine = load(t, w.rows, true)
			hub = outcome.NewHub(0, w.machine.Sessions(), metrics)
		}
		from := w.state.View()
		preview := apply.NewPreview(w.rows, from, w.state.Auth(), hub.Sessions())
		w.log = g.log[:min(at+1+r.IntN(3), len(g.log))]
		hub.Apply(w.apply().Outcomes, nil, 1)

		predictable := len(from.Alarms) == 0
		for i := at; i < min(at+20, len(g.log)); i++ {
			pending, err := preview.Entries([]*consensuspb.Entry{g.log[i]})
			must(t, err)
			result := g.results[i]
			predictable = predictable && !result.has(logpb.Command_AUTH) && !result.has(logpb.Command_ALARM) &&
				!result.has(logpb.Command_TOKEN_KEY_REPLACE)
			problem := result.disagreement(pending, uint64(i)+1, predictable)
			if problem != "" {
				t.Fatalf("entry %d, previewed from %d: %s\npending: %v\ndecided: %v", i+1, at, problem, pending, result.decided)
			}
		}
		at = len(w.log)
	}
}

// has reports whether the entry has a decided command of a kind.
func (e entryResult) has(kind logpb.Command_Kind) bool {
	return slices.ContainsFunc(e.decided, func(c decidedCommand) bool { return c.Kind == kind })
}

// disagreement describes how the pending changes contradict the result, or returns "". If predictable is true, no
// alarm or change of the rules can interfere, and the revocations of daemons must be certain.
func (e entryResult) disagreement(pending []*storepb.PendingChange, index uint64, predictable bool) string {
	count := func(op storepb.PendingChange_Op, id int64) (n int) {
		for _, p := range pending {
			if p.Op == op && p.Id == id && p.Index == index {
				n++
			}
		}
		return n
	}
	if e.claimed && count(storepb.PendingChange_CLAIM, 0) == 0 {
		return "the claim is not listed"
	}
	allowed, byDaemons, expired := e.endsOfLeases()
	for _, l := range e.leases {
		revocations := count(storepb.PendingChange_REVOKE, l.Id) + count(storepb.PendingChange_MAYBE_REVOKE, l.Id)
		switch {
		case l.Op == storepb.LeaseChange_GRANTED && count(storepb.PendingChange_GRANT, l.Id) == 0:
			return fmt.Sprintf("the grant of lease %d is not listed", l.Id)
		case l.Op == storepb.LeaseChange_REVOKED && revocations == 0 && !expired[l.Id]:
			return fmt.Sprintf("the revocation of lease %d is not listed", l.Id)
		case predictable && count(storepb.PendingChange_REVOKE, l.Id) < byDaemons[l.Id]:
			return fmt.Sprintf("a daemon's revocation of lease %d is not certain", l.Id)
		}
	}
	for _, p := range pending {
		if count(storepb.PendingChange_REVOKE, p.Id) > allowed[p.Id] {
			return fmt.Sprintf("a revocation of lease %d is certain, but the lease may survive it", p.Id)
		}
	}
	return ""
}

// endsOfLeases counts the revocations after which each lease does not exist, and those among them that daemons
// proposed. It also returns the leases that a successful expiry names.
func (e entryResult) endsOfLeases() (allowed, byDaemons map[int64]int, expired map[int64]bool) {
	allowed, byDaemons, expired = make(map[int64]int), make(map[int64]int), make(map[int64]bool)
	for _, c := range e.decided {
		if c.refusal != "" && c.refusal != errs.Text(rpctypes.ErrGRPCLeaseNotFound) {
			continue
		}
		switch c.Kind {
		case logpb.Command_LEASE_REVOKE:
			var r pb.LeaseRevokeRequest
			_ = proto.Unmarshal(c.Body, &r) // the Machine has decoded it
			allowed[r.ID]++
			if c.AuthRevision == 0 {
				byDaemons[r.ID]++
			}
		case logpb.Command_LEASE_EXPIRE, logpb.Command_LEASE_EXPIRE_V2:
			var r logpb.LeaseExpire
			_ = proto.Unmarshal(c.Body, &r)
			expired[r.Leases[0].Id] = true
		}
	}
	return allowed, byDaemons, expired
}
