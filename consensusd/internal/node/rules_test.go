package node

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// sizedLog is a log on a disk with room for 1,600 bytes. Its last entry is too large to stay as a tail.
type sizedLog struct {
	Storage
	size uint64
}

func (l sizedLog) Size() uint64          { return l.size }
func (sizedLog) Room() uint64            { return 1600 }
func (sizedLog) TailStart(uint64) uint64 { return 1001 }

// bareFollower returns member 1 without Raft. It follows member 2 in term 5, and has delivered 900 of its 1,000 entries.
func bareFollower() *Node {
	n := &Node{lead: 2, term: 5, delivered: 900, last: 1000, appender: &appender{}, cfg: Config{LogBytesMax: 1 << 30}}
	n.cfg.ID.Member = 1
	n.deps = Deps{Clock: &clock.Manual{}, Log: slog.New(slog.DiscardHandler), Metrics: Metrics{Reads: prometheus.NewCounter(prometheus.CounterOpts{})}}
	n.cluster.reports = map[uint64]*peerpb.Report{}
	n.failOutdatedReads()
	return n
}

func TestQuorumSyncedCountsOnlyWhatVotersHaveSynced(t *testing.T) {
	n := bareFollower()
	for id := uint64(2); id <= 6; id++ {
		n.cluster.reports[id] = &peerpb.Report{Applied: 900, Synced: 100 * id}
	}
	for _, c := range []struct {
		voters []uint64 // the members 8 and 9 have not reported
		want   uint64
	}{
		{[]uint64{1}, 100},
		{[]uint64{1, 2}, 100},
		{[]uint64{3, 1, 2}, 200},
		{[]uint64{4, 3, 2, 1}, 200},
		{[]uint64{1, 2, 9}, 100},
		{[]uint64{1, 8, 9}, 0},
	} {
		n.conf = &raftpb.ConfState{Voters: c.voters, Learners: []uint64{5, 6}}
		got := n.quorumSynced(deliver.Progress{Applied: 900, Synced: 100})
		if got != c.want {
			t.Errorf("voters %v: got %d, want %d", c.voters, got, c.want)
		}
	}
}

func TestFollowerTruncatesOnlyWhatStoresHaveSynced(t *testing.T) {
	const (
		small      = 399
		lending    = 400
		almostFull = 700
		full       = 800
	)
	for _, c := range []struct{ size, released, local, quorum, below uint64 }{
		{small, 200, 300, 500, 200},
		{small, 400, 300, 500, 300},
		{small, 950, 950, 950, 900},
		{lending, 200, 300, 500, 300},
		{lending, 200, 600, 500, 500},
		{almostFull - 1, 200, 300, 500, 300},
		{almostFull, 200, 300, 500, 500},
		{full, 200, 600, 500, 501},
		{full, 200, 300, 950, 901},
	} {
		n := bareFollower()
		n.deps.Storage = sizedLog{size: c.size}
		n.onReport(n.lead, &peerpb.Report{Truncate: c.released, QuorumSynced: c.quorum})
		n.onReport(3, &peerpb.Report{Truncate: 900, QuorumSynced: 900}) // a deposed leader
		n.maybeTruncate(deliver.Progress{Applied: 900, Synced: logid.Index(c.local)}, c.size)
		_, got := n.appender.take()
		if got.truncate != c.below || got.meta.Applied != n.delivered {
			t.Errorf("%+v: truncated below %d with the metadata %+v", c, got.truncate, got.meta)
		}
	}
}

func TestOnlyMemberKeepsItsLogForADetachedStore(t *testing.T) {
	for members, want := range map[int]uint64{1: 0, 2: 300} {
		n := bareFollower()
		n.deps.Storage = sizedLog{size: 399}
		n.onReport(n.lead, &peerpb.Report{Truncate: 300, QuorumSynced: 300})
		n.state.Members = membership.List{{Id: 1}, {Id: 2}}[:members]
		n.maybeTruncate(deliver.Progress{Synced: 300, Departed: true}, 399)
		if n.cluster.truncated != want {
			t.Errorf("with %d members, the log is truncated below %d", members, n.cluster.truncated)
		}
	}
}

func TestReadFailsWhenItsLeadershipEnds(t *testing.T) {
	for name, ask := range map[string]func(*Node, chan ReadResult){
		"new term of the same leader": func(n *Node, results chan ReadResult) {
			n.onReadAsk(results, false)
			n.term++
		},
		"no leader": func(n *Node, results chan ReadResult) {
			n.onReadAsk(results, false)
			n.lead = raft.None
		},
		"read for the leader only": func(n *Node, results chan ReadResult) { n.onReadAsk(results, true) },
	} {
		n := bareFollower()
		results := make(chan ReadResult, 1)
		ask(n, results)
		n.failOutdatedReads()
		if len(results) == 0 || !errors.Is((<-results).Err, errs.ErrNotLeader) {
			t.Errorf("%s: the read did not fail with ErrNotLeader", name)
		}
	}
}
