package etcdflags

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/pflag"
)

// AutoCompaction holds the values of --auto-compaction-mode and --auto-compaction-retention.
type AutoCompaction struct{ Mode, Retention string }

// AddFlags adds the two flags, with etcd's defaults, to a command that does not use Register.
func (a *AutoCompaction) AddFlags(fs *pflag.FlagSet) {
	for name, value := range map[string]*string{"auto-compaction-mode": &a.Mode, "auto-compaction-retention": &a.Retention} {
		row, _ := lookup(name)
		fs.StringVar(value, name, row.value, usage(row))
	}
}

// Normalize returns the values with which leased does what etcd does with a. The warning is empty unless that
// result is surprising. Normalize leaves invalid values for leased to reject.
func (a AutoCompaction) Normalize() (normal AutoCompaction, warning string) {
	normal = AutoCompaction{Mode: cmp.Or(a.Mode, "periodic"), Retention: cmp.Or(a.Retention, "0")}
	d, err := time.ParseDuration(a.Retention)
	switch {
	case err != nil: // a number of hours or revisions
	case d == 0:
		normal.Retention = "0"
	case d < 0:
		normal.Retention = "0"
		warning = fmt.Sprintf("--auto-compaction-retention=%s is negative; automatic compaction is off", a.Retention)
	case a.Mode == "revision":
		normal.Retention = strconv.FormatInt(int64(d), 10)
		warning = fmt.Sprintf("--auto-compaction-retention=%s is a duration, but the mode is revision; as in etcd, this keeps %d revisions, one per nanosecond", a.Retention, d)
	}
	return normal, warning
}
