package etcdflags

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// AddCompactionFlags adds etcd's two flags for automatic compaction to a command that does not use Register.
func AddCompactionFlags(fs *pflag.FlagSet, c *leased.Config) {
	for name, value := range map[string]*string{"auto-compaction-mode": &c.AutoCompactionMode, "auto-compaction-retention": &c.AutoCompactionRetention} {
		row, _ := lookup(name)
		fs.StringVar(value, name, row.value, usage(row))
	}
	settings.Caseless.Mark(fs, "auto-compaction-mode")
}

// NormalizeCompaction replaces the values of those flags with values that make leased do what etcd does. The warning is
// empty unless the result is surprising. Invalid values remain, and leased rejects them.
func NormalizeCompaction(c *leased.Config) (warning string) {
	retention := c.AutoCompactionRetention
	c.AutoCompactionMode = cmp.Or(c.AutoCompactionMode, "periodic")
	d, err := time.ParseDuration(cmp.Or(retention, "0"))
	switch {
	case err != nil: // a number of hours or revisions
	case d == 0:
		c.AutoCompactionRetention = "0"
	case d < 0:
		c.AutoCompactionRetention = "0"
		return fmt.Sprintf("--auto-compaction-retention=%s is negative; automatic compaction is off", retention)
	case c.AutoCompactionMode == "revision":
		c.AutoCompactionRetention = strconv.FormatInt(int64(d), 10)
		return fmt.Sprintf("--auto-compaction-retention=%s is a duration, but the mode is revision; as in etcd, this keeps %d revisions, one per nanosecond", retention, d)
	}
	return ""
}
