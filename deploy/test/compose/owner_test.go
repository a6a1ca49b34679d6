package compose

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestSecondClone uses two clones with the same directory name, whose paths have spaces. They run the profile single,
// which starts quickly. A third clone follows the guide to a cluster of its own.
func TestSecondClone(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	const start = "make compose ARGS=single"
	first, second := filepath.Join(t.TempDir(), "one clone", c.name), filepath.Join(t.TempDir(), "another clone", c.name)
	link := filepath.Join(t.TempDir(), c.name)
	c.must(os.Symlink(first, link))
	c.run("sh", "-ec", `for clone; do mkdir -p "$clone"; cp -R . "$clone"; done`, "sh", first, second)
	c.run("rm", "-r", second+"/bin") // this clone has built nothing
	// A build of the second clone gives another image, and is quicker than a change of the program.
	c.run("sh", "-ec", `echo '# edited' >> "$0/deploy/docker/build.sh"`, second)
	in := func(dir, script string) string { return c.run("sh", "-ec", `cd "$0"; `+script, dir) }
	compose := strings.Join(c.program, " ")
	state := func() string {
		return c.imageID() + c.docker("ps", "--all", "--format={{.ID}} {{.State}}", "--filter=label=com.docker.compose.project="+c.name)
	}
	refused := func(dir, owner string, commands ...string) {
		t.Helper()
		before := state()
		for _, command := range commands {
			out := in(dir, "! "+command)
			if !strings.Contains(out, "belongs to "+owner) || !strings.Contains(out, "TAKE_OVER="+c.name) || state() != before {
				t.Fatalf("%s has not stopped before its first change:\n%s", command, out)
			}
		}
	}
	forgetOwner := func() { // leaves the cluster as release 0.9.0 does
		in(first, compose+" --profile single down")
		c.docker("volume", "rm", c.name+"_tmp")
	}

	in(first, start)
	c.put(c.client(c.addr(singlePort)), "the first clone has started")
	refused(second, first, start, "TAKE_OVER=no make upgrade", "deploy/docker/apply.sh")
	in(link, compose+" --profile single down")
	refused(second, first, start)

	forgetOwner()
	refused(second, "an unknown directory", start)
	in(link, compose+" up --no-start certs") // for a service with dependencies, Compose 1.29 would wait until they have run
	refused(second, "/", start)              // Compose 1.29 records the link's target, and later versions record the link
	in(first, start)

	c.docker("tag", c.image, c.image+"-first") // for the clean-up
	in(second, "TAKE_OVER="+c.name+" "+start)
	refused(first, second, start)
	c.must(os.Remove(link))
	c.must(os.Symlink(second, link))
	in(link, start)
	c.step("two clusters", c.runSecondCluster)
	got, err := c.client(c.addr(singlePort)).Get(c.ctx, "compose")
	if err != nil || got.Count != 1 {
		t.Errorf("the cluster that was taken over returns %v, %v", got, err)
	}

	in(second, compose+" --profile single down --volumes")
	in(first, "deploy/docker/apply.sh -- certs")
}

// runSecondCluster starts and deletes a cluster in a clone with the same directory name.
func (c *composed) runSecondCluster() {
	first, err := ports.Free(2)
	c.must(err)
	second := *c
	second.root = repository
	second.dir = filepath.Join(c.t.TempDir(), c.name)
	second.env = os.Environ()
	c.must(os.Mkdir(second.dir, 0o755))
	second.copyClone()
	block := second.renameProject("second", "quartet:second").Replace(c.blocks("Run two clusters")[0])
	second.run("sh", "-ec", strings.NewReplacer("=12379", fmt.Sprint("=", first), "=12378", fmt.Sprint("=", first+1)).Replace(block))
	got, err := c.client(ports.Loopback(first)).Get(c.ctx, "compose")
	if err != nil || got.Count != 0 {
		c.t.Fatalf("the second cluster returns %v, %v", got, err)
	}
	second.shell(c.blocks("Stop")[1])
}

// TestScriptsTakeAnyTextAsAValue checks that the scripts, like the daemons, take only an empty variable as unset.
func TestScriptsTakeAnyTextAsAValue(t *testing.T) {
	testcache.Disable()
	for line, want := range map[string]string{
		"QUARTET_GATEWAYD_ROOT_PASSWORD=c2VjcmV0==":      "ROOT_PASSWORD",
		"      QUARTET_MEMBER_ROOT_PASSWORD: c2VjcmV0==": "ROOT_PASSWORD",
		"QUARTET_GATEWAYD_ROOT_PASSWORD=":                "",
		"      QUARTET_GATEWAYD_CERT_FILE: ''":           "",
		`      QUARTET_GATEWAYD_CERT_FILE: ""`:           "",
	} {
		out, err := exec.CommandContext(t.Context(), "bash", "-ec", `. ../../docker/project.sh; . ../../docker/messages.sh; protections <<<"$0"`, line).CombinedOutput()
		if err != nil || strings.TrimSpace(string(out)) != want {
			t.Errorf("for %q, got %q, %v", line, out, err)
		}
	}
}
