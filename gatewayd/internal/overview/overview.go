// Package overview summarizes the state of the whole cluster from the status of each member's daemons. The console
// and `quartet status` display the summary.
package overview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const (
	// askMax limits the response of a daemon, and each probe.
	askMax = 2 * time.Second
	// logWriteMax is the time after which a write to a Raft log counts as stalled.
	logWriteMax = 5 * time.Second
	// NoOutcomes describes a stalled session.
	NoOutcomes = "no store reports the results of this gateway's writes"
)

// Directory says who the members are and reaches their daemons.
type Directory interface {
	View() cluster.View
	OtherLeaders() []string
	Consensus(member uint64) (consensuspb.ConsensusClient, error)
	Inquire(ctx context.Context, member uint64) (*consensuspb.InquireResponse, error)
	Store(member uint64) (storepb.StoreClient, error)
	Lessor(member uint64) (leasepb.LessorClient, error)
}

// Server is the Overview service.
type Server struct {
	// Flags are the settings that are compared.
	Flags     inherit.Flags
	Directory Directory
	// Reports is the Read method of fleet.Exchange.
	Reports func(ctx context.Context, withLoads bool) (fleet.Reports, error)
	// AuthEnabled reports whether auth is enabled. It may be nil.
	AuthEnabled func() bool
	// AwaitLessor is the AwaitPrimary method of lease.Renewer.
	AwaitLessor func(context.Context) error
	// Read is the Read method of health.Checks.
	Read func(ctx context.Context, serializable bool) (rpc.Reached, error)
	// Stalled is the Stalled method of the gateway's session.
	Stalled func() bool
	// Name and Reach are those of the local gateway.
	Name  string
	Reach *cluster.Reach
	// RequiresCertificates is true if the local gateway verifies client certificates.
	RequiresCertificates bool
	// BackupFile is the file in which a backup records its progress, or "".
	BackupFile string
	gatewaypb.UnimplementedOverviewServer

	loggedRisk string // of LogOpenPeerPort
	refreshes  singleflight.Group
	mu         sync.Mutex
	latest     *gatewaypb.Cluster // immutable; nil before the first summary
	recent     atomic.Pointer[gatewaypb.Cluster]
}

// answers are what a member's daemons say; nil for one that does not.
type answers struct {
	ordered *consensuspb.Status
	kept    *storepb.Status
	lent    *leasepb.Status
	// inquiry is set if the consensusd runs without a usable log.
	inquiry *consensuspb.InquireResponse
	// foreign is true if the consensusd belongs to another history or cluster. The other fields are then unset.
	foreign bool
	// ejected is true if the store responds, but the gateway has avoided it for askMax.
	ejected bool
}

// collect queries all daemons, and meanwhile tries a linearizable read and a keep-alive. It judges the results that
// arrive within askMax. It writes nothing to the cluster.
func (s *Server) collect(ctx context.Context, withLoads bool) *gatewaypb.Cluster {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	view := s.Directory.View()
	var all []answers
	var asked sync.WaitGroup
	asked.Go(func() { all = s.askMembers(ctx, view) })
	var readErr, lessorErr error
	asked.Go(func() { _, readErr = s.Read(ctx, false) })
	asked.Go(func() { lessorErr = s.AwaitLessor(ctx) })
	reports, _ := s.Reports(ctx, withLoads) // one store is enough
	asked.Wait()
	var found, ofMembers findings
	summary := s.summarize(view, all, &ofMembers)
	summary.Outages = outagesOf(reports.States)
	if readErr != nil {
		summary.Advice = advice(view, all)
		found.addFailedReads(summary, all)
		if found.Has(diagnosis.NoQuorum) {
			summary.Outages = nil // the other gateways may report to the stores that this one does not reach
		}
	} else if lessorErr != nil {
		detail := "is missing, keeps changing or cannot write, so keep-alives may fail, and leases and locks no longer expire"
		summary.Outages = append(summary.Outages, &gatewaypb.Outage{Process: "leased", Name: "(the primary lessor)", Detail: detail})
	}
	found.addReported(summary, all, reports.States, s.Name, append(trust.Findings(), s.Reach.Findings()...))
	if s.AuthEnabled != nil && !s.AuthEnabled() {
		warnOfOpenCluster(summary.Members, all)
	}
	for i, m := range summary.Members {
		found.addSpace(m, all[i])
		found.addLinks(summary, m, all[i])
		risk := s.peerPortRisk(all[i].ordered)
		if risk != "" {
			addWarning(m, risk)
		}
	}
	found.addOtherLeaders(view, s.Directory.OtherLeaders())
	if s.Stalled() {
		found.Add(diagnosis.SessionStalled, "", NoOutcomes)
	}
	for _, g := range summary.Gateways {
		g.Load = load.Totals(g.Name, reports.Loads[g.Name])
		g.Release = reports.States[g.Name].GetRelease()
		g.Nats = reports.States[g.Name].GetNats()
		g.Cpu = reportedCPU(reports.States[g.Name])
	}
	found.addSaturation(summary, all)
	found.addWiring(view, all)
	found.addOutages(summary)
	found.List = append(found.List, ofMembers.List...)
	found.addSettings(summary)
	found.addCertificates(summary, all, reports.States) // it extends the members' warnings, which addSettings must not repeat
	found.addBackup(s.BackupFile)
	summary.Findings = found.Sorted()
	summary.Verdict = diagnosis.Judge(summary)
	return summary
}

// askMembers queries the daemons of all members at the same time, and returns their responses in the order of view.Members.
func (s *Server) askMembers(ctx context.Context, view cluster.View) []answers {
	all := make([]answers, len(view.Members))
	var asked sync.WaitGroup
	for i, m := range view.Members {
		asked.Go(func() {
			if c, err := s.Directory.Consensus(m.Id); err == nil {
				st, _ := c.GetStatus(ctx, &consensuspb.GetStatusRequest{WithCertificates: true})
				switch {
				case st == nil:
					all[i].inquiry, _ = s.Directory.Inquire(ctx, m.Id)
				case isForeign(view, m, st):
					all[i].foreign = true
				case st.MemberId == m.Id:
					all[i].ordered = st
				}
			}
		})
		asked.Go(func() {
			if c, err := s.Directory.Store(m.Id); err == nil {
				all[i].kept, _ = c.GetStatus(ctx, &storepb.GetStatusRequest{WithCertificates: true})
			}
			all[i].ejected = serves(all[i].kept) && s.staysEjected(ctx, m.Id)
		})
		asked.Go(func() {
			if c, err := s.Directory.Lessor(m.Id); err == nil {
				all[i].lent, _ = c.GetStatus(ctx, &leasepb.GetStatusRequest{WithCertificates: true})
			}
		})
	}
	asked.Wait()
	for i, a := range all {
		if a.foreign { // the figures of its store and its lessor describe other data
			all[i] = answers{foreign: true}
		}
	}
	return all
}

// isForeign reports whether the status at the address of m belongs to another cluster or history than the view.
// A restored log has no history ID until it has a leader, but the member's row still has the number of the old log.
func isForeign(view cluster.View, m cluster.Member, st *consensuspb.Status) bool {
	otherLog := st.MemberId == m.Id && m.Log != 0 && st.Log != m.Log
	return otherLog || st.ClusterId != view.ClusterID || logid.HistoryOf(st).Differs(logid.History{Epoch: view.Epoch, ID: view.HistoryID})
}

func serves(store *storepb.Status) bool { return store != nil && !store.Filling && store.Fenced == "" }

// staysEjected reports whether a store is ejected until ctx ends. A healthy store under load is ejected for moments.
func (s *Server) staysEjected(ctx context.Context, member uint64) bool {
	for ctx.Err() == nil && s.Directory.View().StoreEjected(member) {
		_ = clock.Sleep(ctx, cluster.RetryPause) // the loop checks ctx
	}
	return s.Directory.View().StoreEjected(member)
}

// summarize returns the figures of the cluster and the state of each member, and adds the members' troubles and the alarms
// to found. all has the responses of view.Members.
func (s *Server) summarize(view cluster.View, all []answers, found *findings) *gatewaypb.Cluster {
	c := &gatewaypb.Cluster{Id: hex(view.ClusterID), Term: uint64(view.Term), Epoch: uint64(view.Epoch), History: view.HistoryID, Collected: time.Now().Unix()}
	c.Leadership = view.Leadership()
	var commit uint64
	var waits map[uint64]string
	for _, a := range all {
		if view.Leader == 0 || !a.ordered.GetUnconfirmed() {
			commit = max(commit, a.ordered.GetCommit())
		}
		if a.ordered.GetRole() == consensuspb.Status_LEADER {
			waits = a.ordered.Waits
		}
	}
	names := make(map[uint64]string)
	var furthest *storepb.Status
	for i, v := range view.Members {
		names[v.Id] = cmp.Or(v.Name, hex(v.Id))
		m := member(v.Member, all[i])
		m.Role, m.Behind, m.Waits = role(v.Member, view.Leader), commit-min(commit, m.Applied), waits[v.Id]
		problem, kind := trouble(v.Member, all[i])
		m.Trouble, m.Remedy = problem, kind.Remedy
		found.addMember(m, kind)
		if all[i] != (answers{}) {
			m.LastSeen = c.Collected
		}
		m.Compact = isCompact(v.Member)
		if v.Log != 0 || m.LastSeen != 0 {
			m.Daemons = daemons(m, all[i], commit)
		}
		c.Members = append(c.Members, m)
		m.Lessor = isPrimary(v.Id, all[i].lent, all)
		if m.Lessor {
			c.Leases = all[i].lent.Leases
		}
		if kept := all[i].kept; kept != nil && (furthest == nil || isFurther(kept, furthest)) {
			furthest = kept
		}
	}
	if furthest == nil {
		return c
	}
	c.Revision, c.CompactRevision, c.Keys = furthest.Revision, max(furthest.CompactRevision, 0), furthest.Keys
	c.Leases = max(0, c.Leases-int64(len(furthest.Gateways))) // those that gateways are listed under
	for _, g := range furthest.Gateways {
		c.Gateways = append(c.Gateways, &gatewaypb.Gateway{Name: g.Name, Member: names[g.Member], ClientUrls: withoutPasswords(g.ClientUrls), Watchers: g.Watchers})
		c.Gateways[len(c.Gateways)-1].Separate = g.Separate
		c.Gateways[len(c.Gateways)-1].Differences = s.Flags.Differences(view, g, furthest.Gateways)
		c.Gateways[len(c.Gateways)-1].Weaknesses = slices.Sorted(maps.Values(inherit.Weaknesses(g, furthest.Gateways)))
	}
	for _, a := range furthest.Alarms {
		c.Alarms = append(c.Alarms, fmt.Sprintf("%v on %s", etcdserverpb.AlarmType(a.Type), cmp.Or(names[a.Member], hex(a.Member))))
		found.addAlarm(etcdserverpb.AlarmType(a.Type) == etcdserverpb.AlarmType_NOSPACE, c.Alarms[len(c.Alarms)-1])
	}
	return c
}

// isPrimary reports whether the lessor of a member is the primary. After a change of the leader, the previous primary may
// not know that it is deposed, or may relay the status of its successor.
func isPrimary(member uint64, lessor *leasepb.Status, all []answers) bool {
	deposed := slices.ContainsFunc(all, func(a answers) bool { return a.lent.GetPrimary() && a.lent.Claim > lessor.GetClaim() })
	return lessor.GetPrimary() && lessor.MemberId == member && !deposed
}

// isFurther prefers a confirmed store, because any other may hold abandoned entries.
func isFurther(a, b *storepb.Status) bool {
	if a.Unconfirmed != b.Unconfirmed && a.Revision != 0 && b.Revision != 0 {
		return b.Unconfirmed
	}
	return a.Revision > b.Revision
}

func withoutPasswords(urls []string) (shown []string) {
	for _, url := range urls {
		shown = append(shown, keytext.HidePassword(url))
	}
	return shown
}

// member returns what the daemons of one member report.
func member(m *consensuspb.Member, a answers) *gatewaypb.Member {
	return &gatewaypb.Member{
		Id: hex(m.Id), Name: m.Name, PeerUrls: withoutPasswords(m.PeerUrls), Release: m.Release,
		Term: a.ordered.GetTerm(), Commit: a.ordered.GetCommit(), Applied: a.kept.GetApplied().GetIndex(),
		LogEntries: a.ordered.GetLast() - min(a.ordered.GetFirst(), a.ordered.GetLast()),
		Engine:     a.kept.GetEngine(), LiveBytes: a.kept.GetLiveBytes(), DataBytes: a.kept.GetDataBytes(), DiskBytes: a.kept.GetDiskBytes(),
		Activity: a.kept.GetActivity(), IndexRebuilds: a.kept.GetIndexRebuilds(), Scrubbing: a.kept.GetScrubbing(), Scrubbed: a.kept.GetScrubbed(),
		Repairs: repairs(m, a.kept), RaftRunning: a.ordered != nil, RunningRepair: runningRepair(m, a.kept), Warning: warning(a.ordered),
	}
}

func role(m *consensuspb.Member, leader uint64) string {
	switch {
	case m.PendingVoter:
		return diagnosis.RoleJoining
	case m.Learner:
		return diagnosis.RoleLearner
	case m.Id == leader:
		return diagnosis.RoleLeader
	default:
		return diagnosis.RoleFollower
	}
}

func hex(id uint64) string { return fmt.Sprintf("%x", id) }
