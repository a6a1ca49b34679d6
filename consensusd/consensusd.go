// Package consensusd is the consensus daemon. It runs Raft for one member, and owns the Raft log, the term
// and the membership. It orders payloads without reading them, and delivers the committed entries to the
// stores. It implements the contract in services/consensus.
//
// # Packages
//
//	server.go            the Consensus service: Propose, ReadIndex, Deliver, Observe, GetStatus
//	server_members.go    the Members service: membership changes and leadership transfer
//	register.go          the routing of calls to the open log, and the Recovery service
//	instance.go          an open log with its Raft node
//	store_wait.go        the wait for the local store before the first vote
//	old_peers.go         the refusal to start beside a release that is too old
//	recovery.go          what a member with SelfHeal does without a usable log
//	dispute.go           what a member does about a peer whose log differs from its own
//	watch.go             the checks of the data directory and the member list while a log is open
//	rejoin.go            the token that lets a removed member join again
//	tools.go             offline tools: ForceNewCluster, RepairLog, InspectLog
//	store_fit.go         how these tools use the comparison of a log with its store
//	seed.go              CreateLog: the first log of a cluster that continues from existing data
//	internal/bootstrap   first start, join, and detection of a lost log
//	internal/heal        the decisions of a member without a usable log, and about a log that must be given up
//	internal/node        the Raft node: elections, proposals, truncation, snapshots, membership changes
//	internal/raftlog     the log on disk
//	internal/transport   Raft messages between members
//	internal/deliver     delivery of committed entries to stores
//	internal/membership  member IDs and the member list
//
// # Life cycle
//
// New opens or creates the log, and starts no goroutines. Run starts the transport and the Raft node. When
// its context ends, a leader transfers its leadership, the node and the transport stop, and the log is
// closed. If a write to the log fails, Run returns the error and the process must exit.
//
// With SelfHeal, Run can open several logs in turn, each under a new member ID. The member's other daemons keep
// running, and its store keeps its data.
//
// # Epochs
//
// Some operations can give an index to a different entry than before. Each of them starts a later epoch, so
// that no daemon confuses old and new positions:
//
//   - A snapshot restore starts a new log in epoch 2.
//   - ForceNewCluster turns one member into a single-member cluster after a permanent loss of quorum. All
//     entries in its log count as committed, and the other members are removed.
//   - RepairLog does the same for a corrupt or lost log. It uses the intact part of the log and the position
//     of the local store, which may lack the last few seconds of writes.
//
// The last two record the fork, which is the last index that both epochs share. A store at or below the fork
// continues. A store that has applied anything else is rejected and needs a state transfer.
//
// # Histories
//
// The epoch alone does not identify a sequence of entries. Two bootstraps with the same flags have the same
// cluster ID, epoch and terms, and so do two restores. Each log therefore also has a random history ID. The
// first leader proposes it as soon as it is elected, and ForceNewCluster and RepairLog replace it. The ID is
// a field of the member rows. A log that release 0.1.0 has written gets its ID from the first leader after the
// upgrade. A store saves the ID with the next command that it applies.
//
// If the epoch or the history ID of two daemons differs:
//
//   - Members reject each other's Raft streams, log an error once a minute, and keep running. A member with
//     SelfHeal stops if its history has formed without a peer that counts on it (heal.Judge).
//   - A member ignores a peer's claim that it was removed or has lost its log.
//   - A store does not read the log of another member. Only its local member can move it to a later epoch.
//   - Gateways and lessors ignore the member's status, and the member rejects their proposals.
//   - A store rejects the streams of a gateway or lessor, which then ejects the store.
//   - A gateway drops the batches of the change feed.
//   - A store skips the other store in state transfers and hash comparisons.
//
// # Rollbacks
//
// If the disks of a quorum are rolled back, the history ID stays, and the cluster replaces committed entries. A member
// that still has them gives up its log once the other side proves a quorum. Its store is rejected and needs a state
// transfer. Both keep their files. No store copies that store, and gateways that know the leader do not use it.
//
// # Seeds
//
// The log of a restored, imported or migrated cluster begins after data that the stores already hold. Such a
// log has no history ID until a leader is elected, so it also has a seed ID, which is a hash of that data.
// The seed ID cannot replace the history ID, because two restores of one snapshot diverge as soon as clients
// write. Three rules keep members with different data apart:
//
//   - Members with different seed IDs reject each other's Raft streams, and gateways and lessors treat them as
//     different histories. A member that joins later takes the seed ID of its cluster.
//   - A seeded log delivers nothing until a leader has established its history. Until then the local store serves
//     no gateway, neither starts a state transfer nor is the source of one.
//   - A log rejects a store that began with other data, also if one of the two began empty (logid.Origin).
//
// A log that release 0.1.0 or 0.2.0 has seeded has the seed ID 0, which matches any other.
package consensusd

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Deps are what a consensusd runs on.
type Deps struct {
	Log     *slog.Logger
	Metrics prometheus.Registerer
	// Dialer reaches the peers, each at its first peer URL's address.
	Dialer dial.Dialer
	// Router, if not nil, is told the peer URLs behind each address before Dialer is asked for it.
	Router dial.Router
	// Clock drives heartbeats and elections; nil is the real one.
	Clock clock.Clock
	// Backup is the member's backup location, or nil. It is used only with Config.SelfHeal.
	Backup Backup
	// Owner is the program that manages the member's directory, or nil.
	Owner Owner
	// PeerRefusal, if not nil, returns why no Raft message is accepted now. A former member still learns of its removal.
	PeerRefusal func(context.Context) error
	// FS holds Config.DataDir; nil is the operating system's file system.
	FS filesys.FS
}

// Owner keeps files of its own beside the log, which are lost with it.
type Owner interface {
	// BeforeNewLog is called before a member with SelfHeal forms or joins a cluster. An error ends Run.
	BeforeNewLog() error
}

// Backup is a backup location. A member whose backup exists never forms an empty cluster.
type Backup interface {
	Exists(ctx context.Context) (bool, error)
}

// Consensusd is the consensus daemon of one member.
type Consensusd struct {
	cfg  Config
	deps Deps
	// members is the configured membership, and firstID this member's identity in a new cluster.
	members membership.List
	firstID membership.Identity
	// metrics registers the metrics at its first call, so that a failed New can be repeated.
	metrics func() metrics

	// current is nil while a member with SelfHeal has no usable log.
	current atomic.Pointer[instance]
	// unusable is why New has opened no log.
	unusable error
	peers    *heal.Peers
	reach    *cluster.Reach
	// process identifies this Consensusd to its peers and to gateways.
	process uint64
	// wasMember is true once a leader has treated this process as a member.
	wasMember atomic.Bool
	// directory is the data directory of the current instance, or nil.
	directory atomic.Pointer[fs.FileInfo]
	// verdict is about the last log that this member has given up, or nil.
	verdict atomic.Pointer[bootstrap.Verdict]
	// store is the latest first message of the local store, and inquiry the response to Inquire. Both are
	// nil while current is not.
	store   atomic.Pointer[consensuspb.DeliverStart]
	inquiry atomic.Pointer[consensuspb.InquireResponse]
	// clientSettings is immutable while the daemon runs.
	clientSettings map[string]string
}

// ErrRestore is returned by Run on one member if all members are empty and Deps.Backup exists. The caller may
// restore the backup as a single-member cluster and start the member again. The other members then join it.
var ErrRestore = errors.New("all members are empty, but the backup location is not; restore the backup with quartet backup restore")

// ErrOtherFirstMembership is wrapped by the error of New if the log has no entries yet and was created
// with other Members. New has changed nothing then, and may be called again with the same Deps.
var ErrOtherFirstMembership = errors.New("was created for a different initial membership")

// New opens or creates the log. A member with Join first queries its cluster, for at most ten seconds. With
// SelfHeal, a missing or unusable log is no error, because Run obtains a new one. Missing permission for the files is
// always an error. The caller must call Run, which closes the log.
func New(cfg Config, deps Deps) (*Consensusd, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if deps.Clock == nil {
		deps.Clock = clock.Real()
	}
	members, id, err := cfg.resolve()
	if err != nil {
		return nil, err
	}
	if err := DirLayout().Check(cfg.DataDir); err != nil {
		return nil, datadir.AdviseRestore(err, "consensus")
	}
	c := &Consensusd{
		cfg: cfg, deps: deps, members: members, firstID: id, process: rand.Uint64() | 1,
		metrics: sync.OnceValue(func() metrics { return newMetrics(deps.Metrics) }),
		peers:   heal.NewPeers(members.Find(id.Member), members, deps.Dialer, deps.Router),
	}
	c.reach = &cluster.Reach{Dialer: deps.Dialer, Log: deps.Log, List: c.listAddresses}
	c.PublishSettings(map[string]string{"election-timeout": cfg.ElectionTimeout.String()})
	verdict, err := c.dir().ReadVerdict()
	if errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	if err != nil {
		deps.Log.Warn("reading the record of an abandoned Raft log failed; the peers will reveal that log again", "err", err)
	}
	c.verdict.Store(verdict)
	if c.unusable = c.open(c.configuredLog); c.unusable != nil && !c.heals(c.unusable) {
		return nil, c.unusable
	}
	return c, nil
}

// PublishSettings adds the settings of the member's gateway to its status, from which separate gateways inherit them.
// Call it before Register and Run.
func (c *Consensusd) PublishSettings(settings map[string]string) { c.clientSettings = settings }

// Membership returns the ID of this member and the members that its log has applied so far. The rows
// must not be modified. A member without a usable log has the ID 0 and no rows.
func (c *Consensusd) Membership() (self uint64, rows []*consensuspb.Member) {
	in := c.current.Load()
	if in == nil {
		return 0, nil
	}
	st, _ := in.node.Observe()
	return st.MemberId, st.Members
}

// listAddresses lists the peers in the log's membership. A member without a usable log needs the configured peers.
func (c *Consensusd) listAddresses(_ context.Context, a *cluster.Addresses) {
	self, rows := c.Membership()
	for _, m := range rows {
		if addr, _ := membership.PeerAddress(m); m.Id != self { // the transport reports a malformed URL
			a.AddMember(cluster.Consensusd, m, addr)
		}
	}
	if self == 0 {
		for _, m := range c.members.Without(c.firstID.Member) {
			a.AddFlag(cluster.Consensusd, "--initial-cluster or --member", m.ConsensusAddress)
		}
	}
}

// Unreachable returns a finding for each address that the daemon cannot reach.
func (c *Consensusd) Unreachable() diagnosis.List { return c.reach.Findings() }

// Run blocks until ctx ends or the log cannot be written. A leader first transfers its leadership, within
// one election timeout. Run returns errs.ErrMemberRemoved if the member was removed. If the log has lost
// entries, a member with SelfHeal replaces itself, and any other member returns errs.ErrLogLost.
func (c *Consensusd) Run(ctx context.Context) error {
	defer c.reach.Start(ctx)()
	for err := c.unusable; ; {
		if in := c.current.Load(); in != nil {
			if err = in.run(ctx); c.heals(err) {
				err = c.retire(ctx, in, err)
			} else {
				return bootstrap.WithAdvice(err)
			}
		}
		if c.heals(err) {
			err = c.recover(ctx, err)
		}
		if c.current.Load() == nil {
			return bootstrap.WithAdvice(err)
		}
	}
}
