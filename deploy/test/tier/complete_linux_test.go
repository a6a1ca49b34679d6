package tier

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// repository makes a commit with TestA, a copy of .ci/complete and one part. It defines the function record NAME LINES.
const repository = `
	git init -q . && mkdir -p .ci/records pkg && cp "$1" .ci
	echo 'echo part' >.ci/full && chmod +x .ci/full
	echo 'func TestA(t *testing.T) {}' >pkg/a_test.go
	git add . && git -c user.name=Test -c user.email=test@example.com -c commit.gpgSign=false commit -qm test
	record() { printf "$2" >".ci/records/$1-$(git rev-parse HEAD)"; }
	record run 'skip pkg TestA\n'
`

func TestCompleteFindsWhatDidNotRun(t *testing.T) {
	testcache.Disable()
	script, err := filepath.Abs("../../../.ci/complete")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ records, complaint string }{
		"passed in a part":        {`record part 'pass pkg TestA\n'`, ""},
		"one subtest passed":      {`record part 'skip pkg TestA/a\npass pkg TestA/b/c\npass pkg TestA\n'`, ""},
		"part of another commit":  {`echo 'pass pkg TestA' >.ci/records/part-0`, ": part;"},
		"only skipped":            {`record part 'skip pkg TestA\n'`, "\npkg TestA\n"},
		"passed in other package": {`record part 'pass other TestA\n'`, "\npkg TestA\n"},
		"all subtests skipped":    {`record part 'skip pkg TestA/a/b\npass pkg TestA/a\npass pkg TestA\n'`, "\npkg TestA\n"},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "bash", "-ec", repository+c.records+"; .ci/complete", "bash", script)
			cmd.Dir = t.TempDir()
			out, err := cmd.CombinedOutput()
			if (err == nil) != (c.complaint == "") || !strings.Contains(string(out), c.complaint) {
				t.Errorf("got %v and %q, want the complaint %q", err, out, c.complaint)
			}
		})
	}
}
