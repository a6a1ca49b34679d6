package compose

import (
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/ports"
)

var dockerfile = flag.Bool("dockerfile", false, "build the Dockerfile's first stage too, which takes minutes")

var composeLine = regexp.MustCompile("docker compose ([^#`\n]*\\w)")

// TestFirstStart follows the guide without an image, so that Compose builds the whole
// Dockerfile, on a stand-in for its base.
func TestFirstStart(t *testing.T) {
	if !*dockerfile {
		t.Skip("only with -dockerfile")
	}
	c := newComposed(t)
	base := c.image + "-golang"
	c.run("deploy/test/compose/testdata/golang.sh", base)
	defer func() {
		c.docker("rmi", base)
		c.docker("image", "prune", "--force", "--filter=label=stand-in="+base) // the first stage
	}()
	c.env = append(c.env, "QUARTET_GO_IMAGE="+base)
	c.follow("deploy/docs/getting-started.md")
	c.put(c.client(ports.Loopback(c.first+gatewaysMax)), "the single member started")
	if running := c.compose("ps", "--services", "--filter=status=running"); strings.TrimSpace(running) != "single" {
		t.Errorf("the profile single runs %s", running)
	}
}

// follow runs what a page says to Compose, and writes at the address that it is told.
func (c *composed) follow(page string) {
	text, err := os.ReadFile("../../../" + page)
	if err != nil {
		c.t.Fatal(err)
	}
	walked, _, _ := strings.Cut(string(text), healingHeading)
	for _, line := range composeLine.FindAllStringSubmatch(walked, -1) {
		switch args := strings.Fields(line[1]); {
		case slices.Contains(args, "observability"): // its images would have to be pulled
			services := c.compose(append(args[:slices.Index(args, "up")], "config", "--services")...)
			if !strings.Contains(services, "prometheus") || !strings.Contains(services, "grafana") {
				c.t.Errorf("%s would start %s", line[0], services)
			}
		case slices.Contains(args, "backup") && page != backupPage: // TestBackupProfile starts it
		case slices.Contains(args, "member-1"): // TestMemberWithoutVolumesHeals starts it
		case args[0] == "port" && slices.Contains(args, "2379"):
			c.put(c.client(strings.TrimSpace(c.compose(args...))), line[0])
		default:
			c.compose(args...)
		}
		if c.t.Failed() {
			c.t.FailNow()
		}
	}
}
