package datadir

import (
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/checked"
)

// repairWindow is the time for which a repair counts toward the limit.
const repairWindow = 24 * time.Hour

// Repair describes a finished repair of the store.
type Repair struct {
	Time  time.Time
	Cause string
}

// Repairs is a list of repairs, oldest first.
type Repairs []Repair

// Recent returns the repairs within a day of now. That includes later ones, because a clock can go back.
func (r Repairs) Recent(now time.Time) Repairs {
	return slices.DeleteFunc(slices.Clone(r), func(r Repair) bool { return now.Sub(r.Time).Abs() >= repairWindow })
}

// SaveRepairs replaces the list of repairs durably.
func (d *Dir) SaveRepairs(r Repairs) error {
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return checked.Write(d.fs(), d.path(repairsSuffix), raw)
}

// Repairs returns what SaveRepairs wrote, or nil if the store was never repaired.
func (d *Dir) Repairs() (r Repairs, err error) {
	if _, err := d.fs().Stat(d.path(repairsSuffix)); err != nil {
		return nil, errs.Ignore(os.ErrNotExist, err)
	}
	raw, err := checked.Read(d.fs(), d.path(repairsSuffix))
	if err == nil {
		err = json.Unmarshal(raw, &r)
	}
	return r, err
}

// Kept returns the directories of the replaced stores that only an operator may remove.
func (d *Dir) Kept() []string {
	paths, _ := filesys.Match(d.disk(), d.DataDir, "*"+keptSuffix+"*") // the list is only informative
	return paths
}
