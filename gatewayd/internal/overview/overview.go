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
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/keytext"
	"github.com/quartet-kv/quartet/services/logid"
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
	Consensus(member uint64) (consensuspb.ConsensusClient, error)
	Inquire(ctx context.Context, member uint64) (*consensuspb.InquireResponse, error)
	Store(member uint64) (storepb.StoreClient, error)
	Lessor(member uint64) (leasepb.LessorClient, error)
}

// Server is the Overview service.
type Server struct {
	Directory Directory
	// Reports is the Read method of fleet.Exchange.
	Reports func(ctx context.Context, withLoads bool) (fleet.Reports, error)
	// AuthEnabled reports whether auth is enabled. It may be nil.
	AuthEnabled func() bool
	// AwaitLessor is the AwaitPrimary method of lease.Renewer.
	AwaitLessor func(context.Context) error
	// Read is the Read method of health.Checks.
	Read func(ctx context.Context, serializable bool) (logid.ID, error)
	// Stalled is the Stalled method of the gateway's session.
	Stalled func() bool
	// RequiresCertificates is true if the local gateway verifies client certificates.
	RequiresCertificates bool
	// CertFile is the local gateway's --cert-file.
	CertFile string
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
	// ejected is true if the store responds, but the gateway has avoided it for askMax.
	ejected bool
}

// collect queries all daemons, and meanwhile tries a linearizable read and an empty keep-alive. It judges the results that
// arrive within askMax. It writes nothing to the cluster.
func (s *Server) collect(ctx context.Context, withLoads bool) *gatewaypb.Cluster {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	view := s.Directory.View()
	all := make([]answers, len(view.Members))
	var asked sync.WaitGroup
	for i, m := range view.Members {
		asked.Go(func() {
			if c, err := s.Directory.Consensus(m.Id); err == nil {
				st, _ := c.GetStatus(ctx, &consensuspb.GetStatusRequest{WithCertificates: true})
				// A member that was added with a wrong address may belong to another cluster.
				if st.GetClusterId() == view.ClusterID && st.GetMemberId() == m.Id {
					all[i].ordered = st
				} else if st == nil {
					all[i].inquiry, _ = s.Directory.Inquire(ctx, m.Id)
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
	var readErr, lessorErr error
	asked.Go(func() { _, readErr = s.Read(ctx, false) })
	asked.Go(func() { lessorErr = s.AwaitLessor(ctx) })
	reports, _ := s.Reports(ctx, withLoads) // one store is enough
	asked.Wait()
	summary := summarize(view, all)
	summary.Outages = outagesOf(reports.States)
	var found findings
	if readErr != nil {
		found.addFailedReads(summary, all)
	} else if lessorErr != nil {
		detail := "is missing, keeps changing or cannot write, so keep-alives may fail, and leases and locks no longer expire"
		summary.Outages = append(summary.Outages, &gatewaypb.Outage{Process: "leased", Name: "(the primary lessor)", Detail: detail})
	}
	found.add("page", "certificate", "certificate", s.ExpiredCertificate(), "replace the file of --cert-file")
	reportCertificates(summary, all, reports.States)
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
	if s.Stalled() {
		found.add("page", "session", "writes", NoOutcomes, "follow the other findings; without any, check this gateway's log and its network, and restart it")
	}
	for _, g := range summary.Gateways {
		g.Load = load.Totals(g.Name, reports.Loads[g.Name])
	}
	summary.Findings = slices.Concat(found, wiringFindings(view, all), Judge(summary), s.backupFindings()).sorted()
	return summary
}

func serves(store *storepb.Status) bool { return store != nil && !store.Filling && store.Fenced == "" }

// staysEjected reports whether a store is ejected until ctx ends. A healthy store under load is ejected for moments.
func (s *Server) staysEjected(ctx context.Context, member uint64) bool {
	for ctx.Err() == nil && s.Directory.View().StoreEjected(member) {
		_ = clock.Sleep(ctx, cluster.RetryPause) // the loop checks ctx
	}
	return s.Directory.View().StoreEjected(member)
}

func summarize(view cluster.View, all []answers) *gatewaypb.Cluster {
	c := &gatewaypb.Cluster{Id: hex(view.ClusterID), Term: uint64(view.Term), Advice: advice(view, all), Collected: time.Now().Unix()}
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
		if all[i] != (answers{}) {
			m.LastSeen = c.Collected
		}
		c.Members = append(c.Members, m)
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
		c.Gateways[len(c.Gateways)-1].Differences = inherit.Differences(view, g, furthest.Gateways)
		c.Gateways[len(c.Gateways)-1].Weaknesses = slices.Sorted(maps.Values(inherit.Weaknesses(g, furthest.Gateways)))
	}
	for _, a := range furthest.Alarms {
		c.Alarms = append(c.Alarms, fmt.Sprintf("%v on %s", etcdserverpb.AlarmType(a.Type), cmp.Or(names[a.Member], hex(a.Member))))
	}
	return c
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

func member(m *consensuspb.Member, a answers) *gatewaypb.Member {
	return &gatewaypb.Member{
		Id: hex(m.Id), Name: m.Name, PeerUrls: withoutPasswords(m.PeerUrls), Release: m.Release,
		Term: a.ordered.GetTerm(), Commit: a.ordered.GetCommit(), Applied: a.kept.GetApplied().GetIndex(),
		LogEntries: a.ordered.GetLast() - min(a.ordered.GetFirst(), a.ordered.GetLast()),
		Engine:     a.kept.GetEngine(), LiveBytes: a.kept.GetLiveBytes(), DataBytes: a.kept.GetDataBytes(), DiskBytes: a.kept.GetDiskBytes(),
		Activity: a.kept.GetActivity(), IndexRebuilds: a.kept.GetIndexRebuilds(), Scrubbing: a.kept.GetScrubbing(), Scrubbed: a.kept.GetScrubbed(),
		Lessor: a.lent.GetPrimary(), Trouble: trouble(m, a), Repairs: repairs(m, a.kept),
		RaftRunning: a.ordered != nil, RunningRepair: runningRepair(m, a.kept), Warning: warning(a.ordered),
	}
}

func role(m *consensuspb.Member, leader uint64) string {
	switch {
	case m.PendingVoter:
		return "joining"
	case m.Learner:
		return "learner"
	case m.Id == leader:
		return "leader"
	default:
		return "follower"
	}
}

// trouble describes the worst problem of a member that has started. It names each daemon that does not respond,
// unless none responds or the store has a problem of its own.
func trouble(m *consensuspb.Member, a answers) string {
	switch {
	case a.inquiry.GetWaits() != "":
		return "consensusd is waiting: " + keytext.HidePasswords(oneLine(a.inquiry.Waits))
	case m.Log == 0:
		return ""
	case a.ordered == nil && a.kept == nil && a.lent == nil:
		return "not responding"
	case a.ordered == nil && a.kept == nil:
		return "consensusd and stored are not responding"
	case a.ordered == nil && a.lent == nil:
		return "consensusd and leased are not responding"
	case a.ordered == nil:
		return "consensusd is not responding"
	case a.kept == nil && a.lent == nil:
		return "stored and leased are not responding"
	case a.kept == nil:
		return "stored is not responding"
	case a.kept.Fenced != "":
		return oneLine("fenced: " + a.kept.Fenced + "; " + cmp.Or(a.kept.Transfer, a.kept.Activity, a.kept.Waiting, "starting the repair"))
	case a.kept.Waiting != "":
		return "store is waiting: " + oneLine(a.kept.Waiting)
	case a.kept.Transfer != "":
		return "store is receiving a state transfer: " + a.kept.Transfer
	case a.kept.Activity != "":
		return "store is " + a.kept.Activity
	case a.kept.Filling:
		return "store is receiving a state transfer"
	case a.lent == nil:
		return "leased is not responding"
	case time.Duration(a.ordered.SlowestWrite) > logWriteMax:
		return "the disk of the Raft log is stalled"
	case a.ordered.StoreMissing:
		return "stored does not follow the member's consensusd; check its --member-consensus"
	case a.ordered.Leader == 0: // that explains the remaining states
		return ""
	case a.lent.Leaderless:
		return "leased does not reach the leader; check its --consensus"
	case a.lent.StoreLost:
		return "leased does not reach the member's store; check its --consensus and --store"
	case a.ejected:
		return "store is behind the log"
	default:
		return ""
	}
}

func hex(id uint64) string { return fmt.Sprintf("%x", id) }
