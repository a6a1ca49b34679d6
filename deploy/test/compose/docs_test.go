package compose

import (
	"os"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestFirstStart starts without an image, so that Compose builds the whole Dockerfile, on a stand-in for its base.
// After an edit, "make compose" without a usable Go must arrive at the same image.
func TestFirstStart(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	base := c.image + "-golang"
	c.run("deploy/test/compose/testdata/golang.sh", base)
	defer c.docker("image", "prune", "--force", "--filter=label=stand-in="+base) // the first stage
	c.env = append(c.env, "QUARTET_GO_IMAGE="+base)
	c.copyClone()
	c.run("rm", "-r", "bin")
	c.compose("up", "--detach")
	built := c.imageID()
	c.shell(editNoCode)
	c.shell("mkdir old; ln -s /bin/false old/go; PATH=$PWD/old:$PATH\n" + c.blocks("Start")[0] + "bin/etcdctl get /hello")
	if c.imageID() != built {
		t.Error("an edit that changes no code has changed the image")
	}
	c.shell(c.blocks("Stop")[1])
	c.compose("up", "--detach", "single")
	c.put(c.client(c.addr(singlePort)), "the single member started")
	if running := c.compose("ps", "--services", "--filter=status=running"); strings.TrimSpace(running) != "single" {
		t.Errorf("the profile single runs %s", running)
	}
}

func (c *composed) read(page string) string {
	text, err := os.ReadFile("../../../" + page)
	c.must(err)
	return string(text)
}
