package acceptance

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/datadir"
)

func TestNoMemberStartsEmptyAfterAFailedRestore(t *testing.T) {
	t.Parallel()
	quartet, inputs := quartetProgram(t), t.TempDir()
	good := writeEtcdDB(t, filepath.Join(inputs, "db"), etcdPut(2, "a", "1"))
	placeholder := filepath.Join(inputs, "placeholder")
	noError(t, os.WriteFile(placeholder, []byte(datadir.Placeholder), 0o600))
	for name, args := range map[string][]string{
		"missing file":            {"snapshot", "restore", filepath.Join(inputs, "missing")},
		"no checksum":             {"snapshot", "restore", good},
		"placeholder":             {"snapshot", "restore", placeholder},
		"wrong membership":        {"snapshot", "restore", good, "--name=a", "--initial-cluster=b=http://127.0.0.1:2380"},
		"no file":                 {"snapshot", "restore"},
		"no revision":             {"backup", "restore", "--from", inputs, "--to-revision"},
		"misspelled command":      {"snapshot", "restor", good},
		"flag before the command": {"--skip-hash-check", "snapshot", "restore", good},
		"no location":             {"backup", "restore"},
		"unknown flag":            {"backup", "restore", "--unknown"},
		"migration, no source":    {"migrate", "--from-endpoints"},
		"empty backup":            {"backup", "restore", "--from", t.TempDir()},
		"migration":               {"migrate", "--from-endpoints=127.0.0.1:1", "--name=a", "--initial-cluster=b=http://127.0.0.1:2380"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			runRefused(t, quartet, slices.Concat(args, []string{"--data-dir", dir})...)
			marks, err := filepath.Glob(filepath.Join(dir, "*.unfinished"))
			if err != nil || len(marks) != 1 {
				t.Fatalf("the command has left %q, %v", marks, err)
			}
			member := serverCommands(t)["member"]
			if out := refusedUnchanged(t, dir, member); !strings.Contains(out, "move "+marks[0]+" away") {
				t.Errorf("the refusal does not say how to start empty: %s", out)
			}
			if args[0] == "migrate" {
				noError(t, os.Remove(marks[0]))
			} else {
				run(t, quartet, "snapshot", "restore", good, "--skip-hash-check", "--data-dir", dir)
			}
			run(t, quartet, append(member, "--data-dir", dir, "--print-config")...)
		})
	}
}

func TestFailedRestoreBlocksOnlyDirectoriesThatWouldStartEmpty(t *testing.T) {
	t.Parallel()
	quartet := quartetProgram(t)
	for _, c := range []struct {
		entries, flags, blocked string
	}{
		{"etcd-import.json", "--data-dir=DIR", "."}, // too full for the restore, but not for a new member
		{"store/ consensus/", "--data-dir=DIR", "store consensus"},
		{"", "--data-dir=DIR --members=2", ". m1 m2"},
		{"", "--store-dir=DIR/s --consensus-dir=DIR/c", "s c"},
		{"", "--members --data-dir DIR", "."},
		{"", "--data_dir DIR", "."},
		{"", "--output=DIR/file --data-dir DIR", ""},
		{"", "--store-dir DIR/s --consensus-dir", "s"},
		{"", "--bump-revision --store-dir=DIR/s --consensus-dir=DIR/c", "s c"},
		{"", "extra --data-dir=DIR/s --data-dir=DIR/c", "s c"},
		{"", "--initial-cluster-token --data-dir=DIR", "."},
		{"", "--unknown --data-dir=DIR --help", ""},
		{"consensus/BEGUN", "--bump-revision --data-dir=DIR", ""},
		{"consensus/BEGUN", "--data-dir=DIR", ""},
		{"member/snap/db", "--data-dir=DIR", ""},
		{"m2/consensus/BEGUN", "--data-dir=DIR --members=2", ""},
		{"c/BEGUN", "--store-dir=DIR/s --consensus-dir=DIR/c --replace", ""},
	} {
		dir := t.TempDir()
		createEntries(t, dir, strings.Fields(c.entries)...)
		flags := strings.Fields(strings.ReplaceAll(c.flags, "DIR", dir))
		runRefused(t, quartet, append([]string{"snapshot", "restore", filepath.Join(dir, "missing")}, flags...)...)
		for _, sub := range strings.Fields(". store consensus m1 m2 s c") {
			_, err := os.Stat(filepath.Join(dir, sub, datadir.UnfinishedRestore))
			if want := slices.Contains(strings.Fields(c.blocked), sub); (err == nil) != want {
				t.Errorf("%+v: %s is blocked: %t", c, sub, !want)
			}
		}
	}
}

func TestCorrectedRestoreUnblocksTheDefaultDirectoryOfUp(t *testing.T) {
	t.Parallel()
	quartet, dir := quartetProgram(t), t.TempDir()
	good := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "a", "1"))
	for _, step := range []struct {
		command        string
		fails, blocked bool
	}{
		{"snapshot restore", true, false},
		{"snapshot restore FILE --member 3", true, true},
		{"snapshot restore FILE --members 5 --bump-revision", true, true},
		{"snapshot restore FILE --members 3 --skip-hash-check", false, false},
		{"snapshot restore FILE --members 3 --unknown", true, false},
	} {
		cmd := exec.CommandContext(t.Context(), quartet, strings.Fields(strings.ReplaceAll(step.command, "FILE", good))...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		blocked := datadir.CheckFinished(filepath.Join(dir, "quartet-data")) != nil
		if (err != nil) != step.fails || blocked != step.blocked {
			t.Fatalf("%+v: got %v, and the directory is blocked: %t\n%s", step, err, blocked, out)
		}
	}
	entries, err := datadir.Entries(filepath.Join(dir, "quartet-data"))
	if !slices.Equal(entries, []string{"m1", "m2", "m3"}) {
		t.Errorf("the directory has %q, %v", entries, err)
	}
}
