package compose

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var composeLine = regexp.MustCompile("docker compose ([^#`\n]*\\w)")

// TestFirstStart starts without an image, so that Compose builds the whole Dockerfile, on a stand-in for its base.
func TestFirstStart(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	base := c.image + "-golang"
	c.run("deploy/test/compose/testdata/golang.sh", base)
	defer func() {
		c.docker("rmi", base)
		c.docker("image", "prune", "--force", "--filter=label=stand-in="+base) // the first stage
	}()
	c.env = append(c.env, "QUARTET_GO_IMAGE="+base)
	c.shell(c.blocks("Start")[0])
	c.shell(c.blocks("Stop")[1])
	c.compose("up", "--detach", "single")
	c.put(c.client(c.addr(singlePort)), "the single member started")
	if running := c.compose("ps", "--services", "--filter=status=running"); strings.TrimSpace(running) != "single" {
		t.Errorf("the profile single runs %s", running)
	}
}

func (c *composed) read(page string) string {
	text, err := os.ReadFile("../../../" + page)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// follow runs the Compose commands of a page.
func (c *composed) follow(page string) {
	for _, line := range composeLine.FindAllStringSubmatch(c.read(page), -1) {
		if c.compose(strings.Fields(line[1])...); c.t.Failed() {
			c.t.FailNow()
		}
	}
}
