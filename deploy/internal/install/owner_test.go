package install

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// startedMember returns a member that has run with the directories "data" and "wal". A shell script then runs in their parent.
func startedMember(t *testing.T, script string) (root string, c Config) {
	t.Helper()
	root, c = logDisks(t, map[string]string{"wal/" + segment: "own", "wal/consensus/BEGUN": "followed"})
	must(t, start(c))
	shell := exec.Command("sh", "-ec", script)
	shell.Dir = root
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return root, c
}

func TestOnlyTheOwnerOpensALog(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a shell for each case")
	}
	const (
		opens    = ""
		foreign  = "belongs to"
		doubtful = "may be a copy"

		ofRelease050 = "rm data/consensus.owner wal/consensus.owner; "
		copyBoth     = "cp -a data new; cp -a wal wal2; "

		savedBy050    = "mv data hidden; cp -a hidden data; rm data/consensus.owner; "
		restoredBy050 = savedBy050 + "printf id >data/consensus.owner; mkdir wal/restore.replaced-1; "
		laterRestore  = "mkdir wal/restore.replaced-2"
	)
	for name, test := range map[string]struct {
		script, dir string
		// The results with --wal-dir=wal, with --wal-dir=wal2, and without the flag or under an offline tool.
		same, other, none string
	}{
		"restart":                   {"", "data", opens, opens, opens},
		"renamed":                   {"mv data new", "new", opens, opens, opens},
		"at a second path":          {"ln -s data new", "new", opens, opens, opens},
		"on another file system":    {"cp -a data new; rm -r data", "new", opens, doubtful, opens},
		"both put back from copies": {copyBoth + "rm -r data wal; mv new data; mv wal2 wal", "data", opens, doubtful, opens},
		"log copied":                {"cp -a wal wal2", "data", opens, opens, opens},
		"copy":                      {"cp -a data new", "new", foreign, foreign, foreign},
		"copy without the link":     {"cp -a data new; rm new/consensus", "new", foreign, opens, opens},
		"copy that replaces":        {"cp -a data new; rm data/consensus", "new", opens, doubtful, opens},
		"copy in a container":       {"mv data hidden; cp -a hidden data", "data", opens, doubtful, doubtful},
		"copy of both":              {copyBoth, "new", foreign, opens, foreign},
		"earlier copy of both":      {copyBoth + "touch -t 200001010000 wal2/" + segment, "new", foreign, opens, foreign},
		"new member":                {"", "new", foreign, opens, opens},
		"disk of another member":    {"echo other >wal/consensus.owner; cp -a wal wal2", "data", foreign, foreign, foreign},
		"0.5.0":                     {ofRelease050, "data", opens, doubtful, opens},
		"0.5.0, restored":           {"printf id | tee data/consensus.owner >wal/consensus.owner", "data", opens, doubtful, opens},
		"0.5.0, copy of both":       {ofRelease050 + copyBoth, "new", opens, opens, opens},

		"saved before the upgrade": {savedBy050, "data", opens, doubtful, doubtful},
		"saved, at another path":   {savedBy050 + "mv data new", "new", foreign, foreign, foreign},
		"saved before a restore":   {savedBy050 + laterRestore, "data", foreign, foreign, foreign},
		"saved after a restore":    {restoredBy050, "data", opens, doubtful, doubtful},
		"saved between restores":   {restoredBy050 + laterRestore, "data", foreign, foreign, foreign},
	} {
		for wal, want := range map[string]string{"wal": test.same, "wal2": test.other, "": test.none} {
			root, c := startedMember(t, test.script)
			c.Etcd.DataDir = filepath.Join(root, test.dir)
			c.WALDir = ""
			var results []error
			if wal == "" {
				results = append(results, CheckLog(c.Etcd.DataDir), CheckLog(c.path(LogDir)+"/"))
			} else {
				c.WALDir = filepath.Join(root, wal)
			}
			before, _ := readOwner(filepath.Join(root, "wal", LogDir))
			for _, err := range append(results, start(c), start(c)) {
				if (err == nil) != (want == opens) || (err != nil && !strings.Contains(err.Error(), want)) {
					t.Errorf("%s, --wal-dir=%s: got %v, want %q", name, wal, err, want)
				}
			}
			after, _ := readOwner(filepath.Join(root, "wal", LogDir))
			if after != before && (want != opens || !sameFile(c.path(LogDir), filepath.Join(root, "wal", LogDir))) {
				t.Errorf("%s, --wal-dir=%s: the log has a new owner that does not use it", name, wal)
			}
		}
	}
}

func TestOriginalIsRefusedOnceACopyHasUsedItsLog(t *testing.T) {
	root, c := startedMember(t, "mv data hidden; cp -a hidden data")
	lock, err := c.FS.Flock(filepath.Join(c.logTarget(), logLock))
	must(t, err)
	if start(c) == nil {
		t.Error("the copy has taken the log of a running member")
	}
	must(t, lock.Close())
	must(t, start(c))
	must(t, os.RemoveAll(c.Etcd.DataDir))
	must(t, os.Rename(filepath.Join(root, "hidden"), c.Etcd.DataDir))
	if start(c) == nil {
		t.Error("the original continues with a log that the copy may have rewritten")
	}
}

func TestMoveSurvivesAKillAtEveryStep(t *testing.T) {
	for _, script := range []string{"mv data new; ln -s wal wal2", "mv data new; cp -a wal wal2", "cp -a data new; cp -a wal wal2"} {
		for step, killed := 0, true; killed; step++ {
			root, c := startedMember(t, script)
			c.Etcd.DataDir = filepath.Join(root, "new")
			c.WALDir = filepath.Join(root, "wal2")
			dying, left := c, step
			dying.FS = filesys.Guard(c.FS, func() error {
				left--
				if left < 0 {
					return syscall.EIO
				}
				return nil
			})
			killed = PlaceLog(dying, slog.New(slog.DiscardHandler)) != nil
			must(t, start(c))
			_, owner := readOwner(c.logTarget())
			if owner != placeOf(c.path(LogDir), c.logTarget()) {
				t.Fatalf("%s, killed at step %d: the owner is %v", script, step, owner)
			}
		}
	}
}
