package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/embedded"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

func writeKeys(t *testing.T, dir, text string) string {
	path := filepath.Join(dir, "keys.yaml")
	err := os.WriteFile(path, []byte(text), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestKeysImportChangesNothing(t *testing.T) {
	cluster := embedded.ForTest(t, 1)
	_, err := cluster.Client().Put(t.Context(), "/a/kept", "")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		file, flags, want string
		status            int
	}{
		{"/a/new: 1", "--prune=", "--prune is empty", 1},
		{"/a/new: 1", "--prune --dry-run", "followed by another flag", 1},
		{"/a/new: 1", "--prune --dry-run --prune=/a/", "followed by another flag", 1},
		{"/a/new: 1", "--prune=/b/ --prune=/a/", `no keys under "/b/"`, 1},
		{"/a/new: 1", "--dry-run --dry-run=false", "--dry-run is given more than once", 1},
		{"", "--prune=/a/", "the file has no keys", 1},
		{"# none\n", "--prune=/a/", "the file has no keys", 1},
		{"404: Not Found", "--prune=/a/", `no keys under "/a/"`, 1},
		{"a/kept: 1", "--prune=/a/", "etcdctl del --prefix", 1},
		{keyfile.Begin + "\n/a/new: 1\n", "--prune=/a/", "cut off", 1},
		{"/a/new: 1\n" + keyfile.Incomplete, "--prune=/a/", "has failed", 1},
		{"/a/new: 1\n/a/z: [1]", "", "keys.yaml: line 2", 1},
		{"", "", "0 created", 0},
		{"/a/new: 1", "--prune=/a/ --dry-run", "create \"/a/new\"\ndelete \"/a/kept\"\ndry run: 1 to create, 0 to update, 1 to delete", 0},
	} {
		args := []string{"quartet", "keys", "import", writeKeys(t, t.TempDir(), c.file), "--endpoints=" + cluster.Endpoints()[0]}
		status, out := execute(t.Context(), append(args, strings.Fields(c.flags)...)...)
		resp, err := cluster.Client().Get(t.Context(), "/a/kept")
		if status != c.status || !strings.Contains(out, c.want) || err != nil || resp.Header.Revision != 2 {
			t.Errorf("%+v: got %d and %q, and then %v: %v", c, status, out, resp, err)
		}
	}
}

func TestFailedExportEndsWithARefusedLine(t *testing.T) {
	for _, line := range []string{"quartet keys export --endpoints=", "quartet keys export --key=a --key=b", "quartet keys export --unknown"} {
		status, out := execute(t.Context(), strings.Fields(line)...)
		if status != 1 || !strings.HasPrefix(out, keyfile.Incomplete+"\n") {
			t.Errorf("%s: got %d and %q", line, status, out)
		}
	}
}

func TestBadInitialKeysCreateNothing(t *testing.T) {
	skipIfShort(t)
	var many strings.Builder
	for i := range 1<<16 + 1 {
		fmt.Fprintln(&many, fmt.Sprint(i, ":"))
	}
	for path, want := range map[string]string{
		writeKeys(t, t.TempDir(), keyfile.Begin+"\na: 1\n"):         "cut off",
		writeKeys(t, t.TempDir(), "a: 1\na: 2"):                     "line 2",
		writeKeys(t, t.TempDir(), "a: "+strings.Repeat("v", 2<<20)): "one transaction",
		writeKeys(t, t.TempDir(), many.String()):                    "one transaction",
		filepath.Join(t.TempDir(), "absent"):                        "no such file",
		t.TempDir():                                                 "not a regular file",
	} {
		for _, command := range []string{"up", "up --split", "member"} {
			dir := filepath.Join(t.TempDir(), "data")
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // ends a cluster that has started
			status, out := execute(ctx, append(strings.Fields("quartet "+command), "--data-dir="+dir, "--initial-keys="+path)...)
			cancel()
			if _, err := os.Stat(dir); status != 1 || !strings.Contains(out, want) || err == nil {
				t.Errorf("%s: got %d and %q, want %q and no directory", command, status, out, want)
			}
		}
	}
}

func TestCheckEnvCopiesTheInitialKeys(t *testing.T) {
	skipIfShort(t)
	for prefix, path := range composeFiles {
		check := readComposeFile(t, path)[prefix+"check"]
		check.keysFile = filepath.Join(t.TempDir(), "copy")
		if prefix != "" {
			clone := t.TempDir()
			writeKeys(t, clone, "of: the clone")
			check.Command[slices.Index(check.Command, "--dirs=/clone")] = "--dirs=" + clone
		}
		for _, step := range []struct{ name, file, want, copied string }{
			{"keys.yaml", "a: 1", "are valid", "a: 1"},
			{"./keys.yaml", "a: [1]", "QUARTET_INITIAL_KEYS=./keys.yaml: line 1", "a: 1"},
			{"other.yaml", "a: 2", "no such file", "a: 1"},
			{"/keys.yaml", "a: 2", "relative to the project's directory", "a: 1"},
			{"", "a: 2", "are valid", ""},
		} {
			out, passed := check.check(t, map[string]string{".env": "QUARTET_INITIAL_KEYS=" + step.name, "keys.yaml": step.file})
			copied, err := os.ReadFile(check.keysFile)
			if passed != (step.want == "are valid") || !strings.Contains(out, step.want) || err != nil || string(copied) != step.copied {
				t.Errorf("%s with %+v: got %q and the copy %q: %v", path, step, out, copied, err)
			}
		}
	}
}

// TestCheckEnvReportsChangedKeys runs the check as apply.sh does, which shows the output, and as "up" does, which hides it.
func TestCheckEnvReportsChangedKeys(t *testing.T) {
	skipIfShort(t)
	for prefix, path := range composeFiles {
		check := readComposeFile(t, path)[prefix+"check"]
		check.keysFile = filepath.Join(t.TempDir(), "copy")
		t.Setenv("CLUSTER_COMPOSE", "docker-compose -p shop")
		for i, step := range []struct {
			owner, name, file string
			noted             bool
		}{
			{"/clone", "keys.yaml", "a: 1\nb: 2", false},
			{"/clone", "keys.yaml", "# the same keys\nb: '2'\na: 1", false},
			{"/clone", "keys.yaml", "a: 1\nb: 3", true},
			{"", "keys.yaml", "a: 1\nb: 3", false},
			{"", "keys.yaml", "a: 1", true},
			{"", "keys.yaml", "a: 1", true},
			{"/clone", "keys.yaml", "a: 1", true},
			{"/clone", "keys.yaml", "a: 1", false},
			{"/clone", "", "a: 1", false},
			{"/clone", "keys.yaml", "a: 1", true},
		} {
			t.Setenv("CLUSTER_OWNER", step.owner)
			out, passed := check.check(t, map[string]string{".env": "QUARTET_INITIAL_KEYS=" + step.name, "keys.yaml": step.file})
			noted := strings.Contains(out, "  docker-compose -p shop exec -T quartet quartet keys import "+check.keysFile+"\n")
			if !passed || noted != step.noted || noted != strings.Contains(out, " "+prefix+"single ") {
				t.Errorf("%s, step %d: got %q", path, i, out)
			}
		}
	}
}
