package backup

import (
	"encoding/json"
	"slices"
)

// restorable is a range that "backup list" prints.
type restorable struct {
	Chain     string
	FirstTime string // the time of the first base
	Bases     int
}

// list fails the test if the command warns, because the warning is not JSON.
func (f *fixture) list() (ranges []restorable) {
	f.t.Helper()
	out := f.run(f.program, "backup", "list", "--from", f.target, "--write-out=json")
	if err := json.Unmarshal([]byte(out), &ranges); err != nil {
		f.t.Fatalf("%v\n%s", err, out)
	}
	return ranges
}

// chains returns the names of the chains, oldest first.
func (f *fixture) chains() (names []string) {
	for _, r := range f.list() {
		names = append(names, r.Chain)
	}
	return slices.Compact(names)
}

func (f *fixture) bases() (count int) {
	for _, r := range f.list() {
		count += r.Bases
	}
	return count
}
