package tier

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// repository makes a commit with TestA, a copy of .ci/complete and one part. It defines the functions commit and
// record NAME LINES.
const repository = `
	git init -q . && mkdir -p .ci/records pkg && cp "$1" .ci
	echo 'echo part' >.ci/full && chmod +x .ci/full
	echo 'func TestA(t *testing.T) {}' >pkg/a_test.go
	commit() { git add . && git -c user.name=Test -c user.email=test@example.com -c commit.gpgSign=false commit -qm test; }
	echo records >.gitignore && commit
	record() { printf "$2" >".ci/records/$1-$(git rev-parse HEAD)"; }
	record run 'skip pkg TestA\n'
`

func TestCompleteFindsWhatDidNotRun(t *testing.T) {
	for name, c := range map[string]struct{ records, complaint string }{
		"passed in a part":        {`record part 'pass pkg TestA\n'`, ""},
		"one subtest passed":      {`record part 'skip pkg TestA/a\npass pkg TestA/b/c\npass pkg TestA\n'`, ""},
		"part of another commit":  {`echo 'pass pkg TestA' >.ci/records/part-0`, ": part;"},
		"only skipped":            {`record part 'skip pkg TestA\n'`, "\npkg TestA\n"},
		"passed in other package": {`record part 'pass other TestA\n'`, "\npkg TestA\n"},
		"all subtests skipped":    {`record part 'skip pkg TestA/a/b\npass pkg TestA/a\npass pkg TestA\n'`, "\npkg TestA\n"},
	} {
		t.Run(name, func(t *testing.T) { expectComplaint(t, c.records, c.complaint) })
	}
}

func TestRecordOutlivesOnlyHarmlessChanges(t *testing.T) {
	const passed = `
		echo 'echo compose release part' >.ci/full
		mkdir -p deploy/cmd/quartet deploy/embedded other && pin=deploy/cmd/quartet/go.mod
		printf 'example.com/a v1\ngithub.com/quartet-kv/quartet/stored v2\n' >$pin
		echo code >other/a.go && commit
		for name in run compose release part; do record $name 'pass pkg TestA\n'; done
	`
	const all = "run compose release part"
	for change, outdated := range map[string]string{
		"sed -i s/v2/v3/ $pin":     "release",
		"sed -i s/v1/v3/ $pin":     all,
		"echo >CHANGELOG.md":       "run",
		"echo >README.md":          "run compose",
		"echo >other/a_test.go":    "run compose",
		"echo >pkg/b_test.go":      all,
		"echo >other/a.go":         all,
		"mv other/a.go other/a.md": all,
		"echo >unknown":            all,

		"echo >deploy/embedded/example_test.go":                             "run compose release",
		"echo 'replace github.com/quartet-kv/quartet/stored => ./x' >>$pin": all,
	} {
		t.Run(change, func(t *testing.T) { expectComplaint(t, passed+change+"; commit", ": "+outdated+";") })
	}
}

// expectComplaint runs .ci/complete after some commands in a new repository. An empty complaint expects success.
func expectComplaint(t *testing.T, commands, complaint string) {
	t.Helper()
	testcache.Disable()
	script, err := filepath.Abs("../../../.ci/complete")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", repository+commands+"; .ci/complete", "bash", script)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if (err == nil) != (complaint == "") || !strings.Contains(string(out), complaint) {
		t.Errorf("got %v and %q, want the complaint %q", err, out, complaint)
	}
}
