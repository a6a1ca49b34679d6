package cli

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/embedded"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

func TestKeysDiffExitsLikeDiff(t *testing.T) {
	cluster := embedded.ForTest(t, 1)
	for _, key := range []string{"/a/1", "/a/2", "/b,c/1"} {
		_, err := cluster.Client().Put(t.Context(), key, "old")
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		file, flags, want string
		status            int
	}{
		{"/a/1: old", "", "", 0},
		{"/a/1: old\n/a/2: old", "--prune=/a/", "", 0},
		{"/a/1: new", "", "-old\n+new\nthe cluster differs from the file in 1 key", 1},
		{"/a/1: old", "--prune=/a/", "--- cluster:/a/2\n+++ /dev/null\n", 1},
		{"/a/1: old", "--prune=/b/", `no keys under "/b/"`, 2},
		{"/a/1: old\n/b,c/1: old", "--prune=/a/ --prune=/b,c/", "in 1 key", 1},
		{"/a/1: old", "--prune=/b/ --prune=/a/", `no keys under "/b/"`, 2},
		{"/a/1: old", "--prune= --prune=/a/", "--prune is empty", 2},
		{"/a/1: old", "--user=a:b --user=c:d", "--user is given more than once", 2},
		{"/a/1: old", "--prune=", "--prune is empty", 2},
		{"/a/1: old", "--unknown", "unknown flag", 2},
		{"/a/1: old", "second.yaml", "accepts 1 arg", 2},
		{"/a/1: old", "--cacert=absent.crt", "absent.crt", 2},
		{"/a/1: [old]", "", "keys.yaml: line 1", 2},
		{keyfile.Begin + "\n/a/1: old\n", "", "cut off", 2},
		{"", "", "no keys", 2},
	} {
		args := []string{"quartet", "keys", "diff", writeKeys(t, t.TempDir(), c.file), "--endpoints=" + cluster.Endpoints()[0]}
		status, out := execute(t.Context(), append(args, strings.Fields(c.flags)...)...)
		if status != c.status || !strings.Contains(out, c.want) || (out == "") != (c.want == "") {
			t.Errorf("%+v: got %d and %q", c, status, out)
		}
	}
}

func TestKeysCheckNeedsNoCluster(t *testing.T) {
	skipIfShort(t)
	for _, c := range []struct {
		file, want string
		status     int
	}{
		{"a: 1\nb: 2", "the file is valid, and has 2 keys", 0},
		{"a: " + strings.Repeat("v", 2<<20), "--initial-keys refuses this file: the keys must fit into one transaction", 0},
		{"a: 1\n" + strings.Repeat("#\n", 1<<18), "--initial-keys refuses this file: the file is too large", 0},
		{"a: 1\na: 2", "keys.yaml: line 2", 1},
	} {
		status, out := execute(t.Context(), "quartet", "keys", "check", writeKeys(t, t.TempDir(), c.file))
		if status != c.status || !strings.Contains(out, c.want) || strings.Contains(out, "warning") != strings.Contains(c.want, "refuses") {
			t.Errorf("%.40q: got %d and %q", c.file, status, out)
		}
	}
}
