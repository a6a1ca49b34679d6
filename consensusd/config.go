package consensusd

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Member is one row of the configured membership.
type Member struct {
	Name string
	// PeerURLs are what the member is known by: its id is made from them. The
	// first one is where its peers reach its consensusd. One without a scheme is
	// an address as it stands, such as a name of an in-process fabric.
	PeerURLs []string
	// Addresses of the member's daemons, for those who ask Observe. Consensus is
	// the peer address if empty.
	Consensus, Store, Lease string
}

// Config of a consensusd.
type Config struct {
	// Name is this member's, one of Members.
	Name string
	// DataDir holds the log; it is made if missing.
	DataDir string
	// Members is the whole first membership, the same on every member, or with Join
	// this member and at least one to ask. When the log exists already, only how
	// this member is listed counts.
	Members []Member
	// Join makes the log of a member that was added to a running cluster, which
	// must know it by its peer URLs.
	Join bool
	// SelfHeal lets a member without a usable log join its cluster under a new ID, and lets a leader admit
	// such members. Members is then the list of peers to ask, and Join forbids forming a new cluster.
	SelfHeal bool
	// RejoinToken lets a removed member with SelfHeal join again, if it had another token as a member and
	// Members lists a peer. If RejoinToken is empty, a removed member stays out. It has no flag.
	RejoinToken string
	// AllListed promises that the cluster never has other members than Members. With SelfHeal, a new cluster
	// then forms without waiting for such members to connect.
	AllListed bool
	// MembersUnknown is true if Members was not looked up, because the member has a log. No warning says then that
	// the list lacks members.
	MembersUnknown bool
	// RepairsPerDay limits how often this member replaces itself within 24 hours.
	RepairsPerDay int
	// ClusterToken keeps clusters with the same peer URLs apart.
	ClusterToken string
	// HeartbeatInterval is how often a leader is heard at least.
	HeartbeatInterval time.Duration
	// ElectionTimeout is how long a follower listens before it takes the leader
	// for gone; up to twice that, by chance.
	ElectionTimeout time.Duration

	// PayloadBytesMax is the largest payload of one entry.
	PayloadBytesMax int
	// UncommittedBytesMax bounds what a leader takes beyond what is committed.
	UncommittedBytesMax int64
	// InflightBytesMax bounds what is sent to a peer and not acknowledged.
	InflightBytesMax int64
	// EntryCacheBytes bounds the newest entries of the log that stay in memory. Older entries are
	// read from disk. 0 selects a default.
	EntryCacheBytes int64
	// LogBytesMax is the size at which the log is full. While any member's log is full, proposals are
	// refused until the stores of a quorum have synced enough to truncate it.
	//
	// The room on the log's disk, which is the log's size plus the free space, lowers this limit and the next ones:
	// LogBytesMax to a half of the room, LogLagBytes to a quarter, and LogTailBytes and SegmentBytes to a sixteenth.
	// A follower's lack of room refuses no proposals. That follower falls behind instead.
	LogBytesMax int64
	// LogLagBytes is up to where the log is kept for members that are behind, or
	// down. One that needs more is sent a snapshot, and its store is filled by
	// another one.
	LogLagBytes int64
	// LogTailEntries and LogTailBytes, whichever is less, are kept below what every
	// store has synced. A start reads the whole log.
	LogTailEntries int64
	LogTailBytes   int64
	// LearnersMax bounds the learners, beside members that were added as voters.
	LearnersMax int
	// PromoteLearners makes voters of learners once they are ready, also of those
	// that were added through etcd's API, which then needs no promotion.
	PromoteLearners bool
	// StrictReconfig refuses changes of the membership after which too few voters
	// would be there.
	StrictReconfig bool
	// SegmentBytes is the size of one file of the log.
	SegmentBytes int64
	// DiskStallMax is how long one write of the log may take before a leader hands
	// over to a member whose disk works.
	DiskStallMax time.Duration
	// LeaderPriority moves the leadership to this member if it is healthy and the leader has a lower priority.
	LeaderPriority uint32
}

// Fixed limits.
const (
	appendBytesMax      = 1 << 20 // of one append message to a peer; one entry may be larger
	inflightMessagesMax = 512
	tickMin             = time.Millisecond
	electionTicksMin    = 5
	electionTicksMax    = 1000
)

// DefaultConfig is a Config with every limit set and nothing else.
func DefaultConfig() Config {
	return Config{
		Name:                "default",
		DataDir:             "./quartet-data/consensus",
		ClusterToken:        "etcd-cluster",
		HeartbeatInterval:   100 * time.Millisecond,
		ElectionTimeout:     1000 * time.Millisecond,
		PayloadBytesMax:     33 << 20, // the largest request of a gateway, in its batch
		UncommittedBytesMax: 256 << 20,
		InflightBytesMax:    32 << 20,
		EntryCacheBytes:     16 << 20,
		LogBytesMax:         8 << 30,
		LogLagBytes:         512 << 20,
		LogTailEntries:      10_000,
		LogTailBytes:        128 << 20,
		SegmentBytes:        64 << 20,
		DiskStallMax:        250 * time.Millisecond,
		LearnersMax:         1,
		StrictReconfig:      true,
		RepairsPerDay:       2,
	}
}

// AddFlags adds a flag for each field.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Name, "name", c.Name, "name of this member; must match one --member")
	fs.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory of the Raft log; created if it does not exist")
	fs.Var((*memberFlag)(&c.Members), "member", "a member of the cluster, as name=NAME,peer=URL[,peer=URL...][,consensus=ADDR][,store=ADDR][,lease=ADDR]; repeat the flag for each member")
	fs.BoolVar(&c.Join, "join", c.Join, "join the running cluster of the other --member entries; the member must have been added to it first; with --self-heal, never form a new cluster")
	fs.BoolVar(&c.SelfHeal, "self-heal", c.SelfHeal, "join the cluster of the --member entries automatically if the Raft log is missing or unusable; set it on all members")
	fs.IntVar(&c.RepairsPerDay, "repairs-per-day", c.RepairsPerDay, "with --self-heal, how often this member may replace itself within 24 hours; 0 means never")
	fs.IntVar(&c.LearnersMax, "max-learners", c.LearnersMax, "maximum number of learners, not counting new voters that are still catching up; 0 allows none")
	fs.BoolVar(&c.PromoteLearners, "promote-learners", c.PromoteLearners, "promote learners to voters automatically once they have caught up; set it on all members")
	fs.BoolVar(&c.StrictReconfig, "strict-reconfig-check", c.StrictReconfig, "reject membership changes that could cause a loss of quorum")
	fs.StringVar(&c.ClusterToken, "cluster-token", c.ClusterToken, "token from which a new cluster derives its IDs; with --self-heal, a member joins only a cluster with its token")
	fs.Var((*millis)(&c.HeartbeatInterval), "heartbeat-interval", "interval between the leader's heartbeats, in milliseconds or with a unit")
	fs.Var((*millis)(&c.ElectionTimeout), "election-timeout", "time without a heartbeat after which a follower starts an election, in milliseconds or with a unit")
	budget.SizeVar(fs, &c.PayloadBytesMax, "payload-bytes-max", "maximum payload of one log entry, in bytes; keep it 1 MiB above every gateway's --max-request-bytes")
	budget.SizeVar(fs, &c.UncommittedBytesMax, "uncommitted-bytes-max", "maximum size of the uncommitted entries in the leader's log; further proposals are rejected")
	budget.SizeVar(fs, &c.InflightBytesMax, "inflight-bytes-max", "maximum size of the entries that one peer has not acknowledged")
	budget.SizeVar(fs, &c.EntryCacheBytes, "entry-cache-bytes", "memory for the newest entries of the Raft log; older entries are read from disk; 0 selects 16MiB")
	budget.SizeVar(fs, &c.LogBytesMax, "log-bytes-max", "maximum size of the Raft log, in bytes; proposals are rejected while any member's log is this large, or the leader's takes half of the room on its disk")
	budget.SizeVar(fs, &c.LogLagBytes, "log-lag-bytes", "log size up to which entries are kept for lagging members, in bytes; at most a quarter of the room on the log's disk; beyond it they need a state transfer; 0 keeps only the tail")
	fs.Int64Var(&c.LogTailEntries, "log-tail-entries", c.LogTailEntries, "maximum number of already synced entries that truncation keeps as a tail for lagging members; 0 keeps none")
	budget.SizeVar(fs, &c.LogTailBytes, "log-tail-bytes", "maximum size of the tail that truncation keeps for lagging members, in bytes; 0 keeps none")
	budget.SizeVar(fs, &c.SegmentBytes, "segment-bytes", "size of one segment file of the Raft log, in bytes")
	fs.Uint32Var(&c.LeaderPriority, "leader-priority", c.LeaderPriority, "the leadership moves to the healthy, caught-up voter with the highest priority; 0 is the lowest")
	fs.DurationVar(&c.DiskStallMax, "disk-stall-max", c.DiskStallMax, "duration of one log write after which the leader transfers leadership to a member with a working disk")
	settings.Address.Mark(fs, "member")
	settings.Opaque.Mark(fs, "cluster-token")
	settings.EmptyVariable.Mark(fs, "cluster-token") // a member with another token cannot join its cluster
}

// Validate reports every violation at once.
func (c *Config) Validate() error {
	var all []error
	bad := func(format string, args ...any) { all = append(all, fmt.Errorf(format, args...)) }
	if c.DataDir == "" {
		bad("--data-dir is empty: specify a directory on a persistent disk")
	}
	if c.HeartbeatInterval < tickMin {
		bad("--heartbeat-interval=%v: must be at least %v; 100 is usual", c.HeartbeatInterval, tickMin)
	} else if ticks := c.ElectionTimeout / c.HeartbeatInterval; ticks < electionTicksMin || ticks > electionTicksMax {
		bad("--election-timeout=%v: must be %d to %d times --heartbeat-interval=%v; 10 times is usual",
			c.ElectionTimeout, electionTicksMin, electionTicksMax, c.HeartbeatInterval)
	}
	if c.PayloadBytesMax < 1<<10 || c.PayloadBytesMax > 48<<20 {
		bad("--payload-bytes-max=%d: must be 1 KiB to 48 MiB", c.PayloadBytesMax)
	}
	if c.UncommittedBytesMax < appendBytesMax {
		bad("--uncommitted-bytes-max=%d: must be at least %d", c.UncommittedBytesMax, appendBytesMax)
	}
	if c.InflightBytesMax < appendBytesMax {
		bad("--inflight-bytes-max=%d: must be at least %d", c.InflightBytesMax, appendBytesMax)
	}
	if c.EntryCacheBytes < 0 {
		bad("--entry-cache-bytes=%d: must not be negative", c.EntryCacheBytes)
	}
	if c.SegmentBytes < 1<<20 {
		bad("--segment-bytes=%d: must be at least 1 MiB", c.SegmentBytes)
	}
	if c.DiskStallMax <= 0 {
		bad("--disk-stall-max=%v: must be positive; 250ms is usual", c.DiskStallMax)
	}
	if c.LearnersMax < 0 {
		bad("--max-learners=%d: must not be negative", c.LearnersMax)
	}
	if c.RejoinToken != "" && !c.SelfHeal {
		bad("--rejoin-token requires --self-heal")
	}
	if c.RepairsPerDay < 0 {
		bad("--repairs-per-day=%d: must not be negative", c.RepairsPerDay)
	}
	if c.Join && !c.SelfHeal && len(c.Members) < 2 {
		bad("--join: needs at least one --member of the running cluster in addition to this member")
	}
	if c.LogBytesMax < 4*c.SegmentBytes {
		bad("--log-bytes-max=%d: must be at least 4 times --segment-bytes=%d", c.LogBytesMax, c.SegmentBytes)
	}
	if c.LogTailBytes < 0 || c.LogTailBytes > c.LogBytesMax/4 {
		bad("--log-tail-bytes=%d: must be 0 to a quarter of --log-bytes-max=%d", c.LogTailBytes, c.LogBytesMax)
	}
	if c.LogLagBytes < 0 {
		bad("--log-lag-bytes=%d: must not be negative", c.LogLagBytes)
	}
	if c.LogTailEntries < 0 {
		bad("--log-tail-entries=%d: must not be negative", c.LogTailEntries)
	}
	if _, _, err := c.resolve(); err != nil {
		bad("--member: %w", err)
	}
	return errors.Join(all...)
}

// resolve gives members their ids, and this member's identity.
func (c *Config) resolve() (membership.List, membership.Identity, error) {
	static := membership.Static{Token: c.ClusterToken, Members: c.rows()}
	id, err := static.Resolve(c.Name)
	return static.Members, id, err
}

// rows returns the configured members in the configured order, without IDs.
func (c *Config) rows() []*consensuspb.Member {
	var rows []*consensuspb.Member
	for _, m := range c.Members {
		rows = append(rows, m.row())
	}
	return rows
}

// self returns the row with which this member wants to be listed.
func (c *Config) self() *consensuspb.Member {
	i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Name == c.Name }) // checked by Validate
	row := c.Members[i].row()
	row.Token = membership.TokenHash(c.ClusterToken)
	return row
}

func (m *Member) row() *consensuspb.Member {
	row := &consensuspb.Member{
		Name: m.Name, PeerUrls: m.PeerURLs,
		ConsensusAddress: m.Consensus, StoreAddress: m.Store, LeaseAddress: m.Lease,
	}
	if row.ConsensusAddress == "" {
		row.ConsensusAddress, _ = membership.PeerAddress(row) // reported by Validate
	}
	return row
}

// memberFlag is the repeated --member.
type memberFlag []Member

func (f *memberFlag) String() string { return strings.Join(f.GetSlice(), " ") }

// GetSlice returns the members as they are given.
func (f *memberFlag) GetSlice() []string {
	var rows []string
	for _, m := range *f {
		fields := []string{"name=" + m.Name, "peer=" + strings.Join(m.PeerURLs, ",peer=")}
		for _, daemon := range [][2]string{{"consensus", m.Consensus}, {"store", m.Store}, {"lease", m.Lease}} {
			if daemon[1] != "" {
				fields = append(fields, daemon[0]+"="+daemon[1])
			}
		}
		rows = append(rows, strings.Join(fields, ","))
	}
	return rows
}

func (f *memberFlag) Type() string { return "member" }

func (f *memberFlag) Set(s string) error {
	var m Member
	for field := range strings.SplitSeq(s, ",") {
		key, value, ok := strings.Cut(field, "=")
		if !ok || value == "" {
			return fmt.Errorf("%q is not key=value", field)
		}
		switch key {
		case "name":
			m.Name = value
		case "peer":
			m.PeerURLs = append(m.PeerURLs, value)
		case "consensus":
			m.Consensus = value
		case "store":
			m.Store = value
		case "lease":
			m.Lease = value
		default:
			return fmt.Errorf("unknown key %q; use name, peer, consensus, store or lease", key)
		}
	}
	if m.Name == "" || len(m.PeerURLs) == 0 {
		return fmt.Errorf("%q must contain name= and peer=", s)
	}
	*f = append(*f, m)
	return nil
}

// millis is a flag's value in whole milliseconds. It accepts a plain number, as etcd does, or a duration with a unit.
type millis time.Duration

func (d *millis) String() string { return strconv.FormatInt(time.Duration(*d).Milliseconds(), 10) }
func (d *millis) Type() string   { return "milliseconds" }

func (d *millis) Set(s string) error {
	s = strings.TrimSpace(s)
	if _, err := strconv.Atoi(s); err == nil {
		s += "ms"
	}
	value, err := settings.ParseDuration(s)
	if err != nil || value%time.Millisecond != 0 {
		return errors.New("must be a whole number of milliseconds, such as 250, 250ms or 1s")
	}
	*d = millis(value)
	return nil
}
