package compose

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// guidePages are the two guides and their reference. The tests call them "the guide".
var guidePages = []string{"docs/compose.md", "docs/compose-secure.md", "docs/reference/compose.md"}

// headingMark matches the start of a section or of a subsection.
var headingMark = regexp.MustCompile(`(?m)^###? `)

var fenced = regexp.MustCompile("(?s)```(?:sh|yaml)\n(.*?)```")

var clientExport = regexp.MustCompile(`(?m)^export ETCDCTL_.*\n`)

// TestEachBlockOfTheGuideIsRun looks for each section with blocks in the source of these tests.
func TestEachBlockOfTheGuideIsRun(t *testing.T) {
	testcache.Disable()
	c := &composed{t: t, ctx: t.Context()}
	source := c.run("sh", "-c", "cat *_test.go")
	for _, s := range c.sections() {
		if len(s.blocks) > 0 && !strings.Contains(source, fmt.Sprintf("(%q)", s.heading)) {
			t.Errorf("no test runs the blocks of the section %q", s.heading)
		}
	}
}

// guideSection is the part of a page between one heading and the next, of either level.
type guideSection struct {
	heading, text string
	blocks        []string
}

// sections returns the sections of all guidePages, in order.
func (c *composed) sections() (all []guideSection) {
	for _, page := range guidePages {
		for _, part := range headingMark.Split(c.read(page), -1)[1:] {
			var s guideSection
			s.heading, s.text, _ = strings.Cut(part, "\n")
			for _, m := range fenced.FindAllStringSubmatch(s.text, -1) {
				s.blocks = append(s.blocks, m[1])
			}
			all = append(all, s)
		}
	}
	return all
}

// findSection returns the only section with that heading.
func (c *composed) findSection(heading string) guideSection {
	c.t.Helper()
	found := slices.DeleteFunc(c.sections(), func(s guideSection) bool { return s.heading != heading })
	if len(found) != 1 {
		c.t.Fatalf("%s have %d sections with the heading %q, want one", guidePages, len(found), heading)
	}
	return found[0]
}

// blocks returns the code blocks of a section, without those of its subsections.
func (c *composed) blocks(heading string) []string {
	c.t.Helper()
	all := c.findSection(heading).blocks
	if len(all) == 0 {
		c.t.Fatalf("the section %q has no block", heading)
	}
	return all
}

// shell runs a block, and returns its output.
func (c *composed) shell(block string) string {
	c.t.Helper()
	out := c.run("sh", "-ec", c.adapt(block))
	if c.t.Failed() {
		c.t.FailNow()
	}
	return out
}

// follow is like shell, but keeps the variables that the blocks export for etcdctl.
func (c *composed) follow(block string) string {
	c.t.Helper()
	out := c.shell(c.exports + block)
	c.exports += strings.Join(clientExport.FindAllString(block, -1), "")
	return out
}

// adapt gives a block the project's name, image, ports and directory.
func (c *composed) adapt(block string) string {
	return strings.NewReplacer(
		"make ", "sh -c 'set -a; . "+c.dir+`/.env; exec make "$@"' make `,
		"docker compose", strings.Join(c.program, " "), "quartet_", c.name+"_",
		"quartet:latest", c.image, "quartet:own", c.image+"-own",
		"rescue etcdctl", "rescue etcdctl", "etcdctl --endpoints=https", "etcdctl --endpoints=https", // these keep their endpoints
		"etcdctl --endpoints=127.0.0.1:2391", "etcdctl --endpoints="+c.addr(compactPort), "etcdctl", "etcdctl --endpoints="+c.addr(balancerPort),
		" .env", " "+c.dir+"/.env", " bin/", " "+c.dir+"/", " backup.db", " "+c.dir+"/backup.db", " ca.crt", " "+c.dir+"/ca.crt",
		" user-shop", " "+c.dir+"/user-shop", "=ca.crt\n", "="+c.dir+"/ca.crt\n", "=user-shop", "="+c.dir+"/user-shop",
	).Replace(block)
}
