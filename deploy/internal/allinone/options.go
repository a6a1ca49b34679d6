package allinone

import (
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// AddMemberFlags adds the daemons' options that "quartet member" has beside etcd's flags, bound to the fields of c.
// To offer another flag of a daemon, add its name here, and to a topic of the help in package etcdflags.
func AddMemberFlags(fs *pflag.FlagSet, c *assembly.Config) {
	c.OfferFlags(fs, "log-lag-bytes", "promote-learners", "leader-priority",
		"engine", "engine-option", "disk-reserve-bytes", "export-bytes-per-second", "scrub-interval", "checkpoint-interval",
		"learner-watches", "console-writes", "adapt-client-urls", "max-connection-age", "watch-progress-on-handover", "audit-log-file", "initial-keys")

	// A separate daemon lacks these flags, or its help does not fit a member.
	fs.BoolVar(&c.Consensus.SelfHeal, "self-heal", false, "join the cluster of --initial-cluster automatically if the Raft log is missing or unusable; set it on all members")
	fs.StringVar(&c.Consensus.RejoinToken, "rejoin-token", "", "with --self-heal, a removed member joins again if this text differs from the one that it had as a member; empty means never")
	fs.IntVar(&c.Consensus.RepairsPerDay, "repairs-per-day", c.Consensus.RepairsPerDay, "how often within 24 hours this member may replace its corrupt store, and how often its Raft log; 0 means never")
	fs.BoolVar(&c.AllowUnauthenticatedPeers, allowPeersFlag, false, "serve gateways and joining members without peer certificates although auth is enabled and the cluster has no other member; anyone who reaches the peer port then bypasses auth")
	fs.StringSliceVar(&c.Gateway.ConsoleListen, "console-listen", nil, "addresses for the web console, which shows the cluster, its keys and events; empty disables the console")
	fs.BoolVar(&c.Gateway.Fallback, "prefer-gateways", false, "omit this member's client URLs from member lists while it runs and the cluster has a separate gateway")
	fs.StringVar(&c.Gateway.RootPasswordFile, "root-password-file", "", "file with the password of the user root; if auth has never been enabled, create that user and enable auth before serving clients; $QUARTET_MEMBER_ROOT_PASSWORD can hold the password instead")
	settings.Opaque.Mark(fs, "rejoin-token")
	settings.Address.Mark(fs, "console-listen")
	settings.ContentVariable.Mark(fs, "root-password-file")
}

// upFlags are the daemons' flags that "quartet up" offers unchanged in both deployment modes.
var upFlags = []string{"engine-option", "export-bytes-per-second", "console-writes", "audit-log-file", "initial-keys", "cors", "host-whitelist"}

// AddUpFlags adds the daemons' options that "quartet up" has, bound to the fields of c.
func AddUpFlags(fs *pflag.FlagSet, c *assembly.Config) {
	c.OfferFlags(fs, upFlags...)
	c.OfferFlags(fs, "engine")
	etcdflags.AddCompactionFlags(fs, &c.Lease)
}

// SplitArguments returns the options of AddUpFlags as arguments for separate daemons, by the daemon's name. It omits
// --engine, which package split passes itself.
func SplitArguments(fs *pflag.FlagSet, c assembly.Config) map[string][]string {
	args := assembly.Arguments(fs, upFlags...)
	args[daemon.RoleLeased] = append(args[daemon.RoleLeased],
		"--auto-compaction-mode="+c.Lease.AutoCompactionMode, "--auto-compaction-retention="+c.Lease.AutoCompactionRetention)
	return args
}
