package healing

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// path returns an entry of the member's data directory.
func (m *member) path(name string) string { return filepath.Join(m.dir, name) }

// killedWithLoggedWrite returns a killed single member whose store has the original value, and whose log has the current one.
func killedWithLoggedWrite(t *testing.T, flags func(*fixture) []string) (*fixture, *member) {
	f, all := plan(t, 1)
	m := all[0]
	f.form(all, flags(f)...)
	m.stop()
	m.start(flags(f)...)
	m.awaitValue(original)
	m.kill()
	rollBack := f.snapshot(m.path("store")) // no checkpoint can then save the write in time
	m.start(flags(f)...)
	m.put(key, current)
	m.kill()
	rollBack()
	return f, m
}

// requireOutput runs quartet, and checks whether it fails and what it prints.
func (f *fixture) requireOutput(fails bool, want string, args ...string) {
	f.t.Helper()
	out, err := f.Quartet(f.t.Context(), args...)
	f.must(expect(fails == (err != nil) && strings.Contains(fmt.Sprint(out, err), want), "%v printed %q and returned %v, want %q", args, out, err, want))
}

// The manual tells the operator to repeat the listed writes.
func TestSalvageListsNoWriteOfAnotherCluster(t *testing.T) {
	tier.Slow.Require(t)
	f, m := killedWithLoggedWrite(t, func(*fixture) []string { return nil })
	first := filepath.Join(f.Dir(), "first")
	f.must(os.Rename(m.path(""), first))
	m.start()
	for range 10 {
		m.put(key, current)
	}
	m.kill()
	out, err := f.Quartet(t.Context(), "store", "salvage", filepath.Join(f.Dir(), "salvaged.db"),
		"--data-dir", filepath.Join(first, "store"), "--log-dir", m.path("consensus"))
	refused := strings.Contains(out, "does not continue the store") && !strings.Contains(out, "logged put")
	f.must(expect(err == nil && refused, "the salvage returned %v and printed %s", err, out))
}

func TestStoreSnapshotOmitsNoLoggedWrite(t *testing.T) {
	tier.Slow.Require(t)
	f, m := killedWithLoggedWrite(t, func(f *fixture) []string { return []string{"--wal-dir=" + filepath.Join(f.Dir(), "wal")} })
	file, store, separate := filepath.Join(f.Dir(), "backup.db"), m.path("store"), filepath.Join(f.Dir(), "separate")
	snapshot := func(fails bool, want string, flags ...string) {
		t.Helper()
		f.requireOutput(fails, want, append([]string{"store", "snapshot", file}, flags...)...)
		f.must(expect(fails == (os.Remove(file) != nil), "with %v, the file does not match the result", flags))
	}
	snapshot(false, "at revision 4,", "--data-dir", store)
	snapshot(false, "at revision 3,", "--data-dir", store, "--accept-loss") // the store has not changed

	f.must(os.Rename(store, separate))
	snapshot(true, "set --log-dir", "--data-dir", separate)
	snapshot(false, "at revision 4,", "--data-dir", separate, "--log-dir", m.path("consensus"))
	f.requireOutput(false, `logged put "key"`, "store", "salvage", file+".salvaged", "--data-dir", separate, "--log-dir", m.path("consensus"))
	f.must(os.Rename(separate, store))

	// A kill does no harm if the log has no further write.
	m.start()
	m.awaitValue(current)
	m.stop()
	m.start()
	m.awaitValue(current)
	m.kill()
	snapshot(false, "saved", "--data-dir", store)

	m.start()
	m.awaitValue(current)
	m.stop()
	snapshot(false, "saved", "--data-dir", store)
	f.must(os.Rename(store, separate))
	snapshot(false, "saved", "--data-dir", separate)
	snapshot(true, "holds no Raft log", "--data-dir", separate, "--log-dir", f.Dir())

	// Release 0.9.0 records no kill, so a log that cannot be read may hold writes.
	f.must(os.Rename(separate, store))
	segments, err := filepath.Glob(filepath.Join(m.path("consensus"), "*.seg"))
	f.must(errors.Join(err, expect(len(segments) > 0, "the log has no segment")))
	for _, segment := range segments {
		f.must(os.WriteFile(segment, []byte("corrupt"), 0o600))
	}
	snapshot(true, "the Raft log cannot be checked", "--data-dir", store)
}

func TestRecoveryOfSeparateDirectoriesKeepsLoggedWrites(t *testing.T) {
	tier.Slow.Require(t)
	f, m := killedWithLoggedWrite(t, func(*fixture) []string { return nil })
	log, store := filepath.Join(f.Dir(), "raft"), filepath.Join(f.Dir(), "rows")
	f.must(os.Rename(m.path("consensus"), log))
	f.must(os.Rename(m.path("store"), store))
	f.must(os.WriteFile(filepath.Join(log, "BEGUN"), []byte("lost"), 0o600))
	for _, command := range [][]string{{"member", "recover", force}, {"log", "repair", "--accept-loss"}} {
		f.requireOutput(true, "set --store-dir", append(command, "--data-dir", log)...)
		f.requireOutput(true, "is not a directory", append(command, "--data-dir", log, "--store-dir", store+"-typo")...)
		f.requireOutput(true, "holds no store, but other files", append(command, "--data-dir", log, "--store-dir", f.Dir())...)
	}
	f.requireOutput(true, "quartet log repair", "member", "recover", force, "--data-dir", log, "--store-dir", store)
	f.requireOutput(false, "kept all entries", "log", "repair", "--accept-loss", "--data-dir", log, "--store-dir", store)
	f.must(os.Rename(log, m.path("consensus")))
	f.must(os.Rename(store, m.path("store")))
	m.start()
	m.awaitValue(current)
	// The position of a running store is unknown.
	f.requireOutput(true, "must be stopped", "member", "recover", force, "--data-dir", f.Dir(), "--store-dir", m.path("store"))
}

func TestRepairWithoutAStoreKeepsAWholeLog(t *testing.T) {
	tier.Slow.Require(t)
	f, m := killedWithLoggedWrite(t, func(*fixture) []string { return nil })
	f.must(os.RemoveAll(m.path("store")))
	f.must(os.WriteFile(m.path("consensus/BEGUN"), []byte("lost"), 0o600))
	f.requireOutput(false, "kept all entries", "log", "repair", "--accept-loss", "--data-dir", m.dir)
	m.start()
	m.awaitValue(current)
}
