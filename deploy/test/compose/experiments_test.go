package compose

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	// varying matches what differs between runs: a release, an ID or another number. The group keeps the verdict's numbers.
	varying     = regexp.MustCompile(`(Healthy: .*)|\d+\.\d+\.\d+\S*|\b[0-9a-f]{15,16}\b|\d[\d.]*`)
	termLine    = regexp.MustCompile(`(?m)^cluster \w+, term (\d+)`)
	electedLine = regexp.MustCompile(`(m\d) is the leader in term (\d+)`)
	leaderLine  = regexp.MustCompile(`(?m)^(m\d) .* leader `)
	ttlLeft     = regexp.MustCompile(`remaining\((-?\d+)s\)`)
)

// TestExperiments types the experiments into one shell, and waits for each output that the page shows. It ignores the
// numbers, except for those that show what has happened. The group Large selects the page's full loads, and the section
// that saturates a gateway, which needs an idle machine.
func TestExperiments(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	names := c.renameProject("quartet-lab", "quartet:lab")
	host := strings.NewReplacer("127.0.0.1:2379", c.addr(balancerPort), "docker compose", strings.Join(c.program, " "))
	loads := strings.NewReplacer("--keys 100000", "--keys 1000", "--duration 10s", "--duration 2s", "--clients 200 --total 400", "--clients 10 --total 10")
	if tier.Large.Selected() {
		loads = strings.NewReplacer()
	}
	term := c.openTerminal()
	for _, section := range headingMark.Split(c.read("docs/experiments.md"), -1)[1:] {
		heading, _, _ := strings.Cut(section, "\n")
		if heading == "Gateways" && !tier.Large.Selected() {
			continue
		}
		if heading == "Lease checkpoints" {
			c.watch("the primary lessor on the leader's member", func(v view) bool {
				return slices.ContainsFunc(v.Members, func(m member) bool { return m.Lessor && m.Role == "leader" })
			})
		}
		first := len(term.screen())
		began := first // where the output of the last block begins
		for _, step := range tutorialStep.FindAllStringSubmatch(section, -1) {
			if step[1] == "sh" {
				began = len(term.screen())
				term.enter(names.Replace(host.Replace(loads.Replace(step[2]))))
				continue
			}
			sample := varying.ReplaceAllStringFunc(gatewayRow.ReplaceAllString(step[2], ""), func(text string) string {
				if strings.HasPrefix(text, "Healthy") {
					return text
				}
				return "…"
			})
			c.eventually("the step prints\n"+sample, func() bool { return shows(term.screen()[began:], sample) })
		}
		c.checkExperiment(heading, term.screen()[first:])
	}
	if strings.Contains(c.docker("volume", "ls"), c.name+"quartet-lab") {
		t.Error("the last step has left a volume")
	}
}

// checkExperiment checks the claims of a section that depend on the numbers in its output.
func (c *composed) checkExperiment(heading, output string) {
	switch heading {
	case "Pre-vote":
		elected := electedLine.FindAllStringSubmatch(output, -1)[1]
		if leaderLine.FindStringSubmatch(output)[1] != elected[1] || termLine.FindStringSubmatch(output)[1] != elected[2] {
			c.t.Errorf("the member's return has caused an election:\n%s", output)
		}
	case "Lease checkpoints":
		// The page kills the leader at 570 s. A checkpoint is at most 5 s old.
		left, err := strconv.Atoi(ttlLeft.FindAllStringSubmatch(output, -1)[1][1])
		if err != nil || left > 580 || left <= 0 {
			c.t.Errorf("after the failover, the lease has %d s left (%v)", left, err)
		}
	case "Gateways":
		c.requireSharedReads(output[strings.LastIndex(output, "GATEWAY"):], 5)
		if strings.Count(output, "WARNING gateways") != 1 {
			c.t.Errorf("the finding has not cleared:\n%s", output)
		}
		limits := c.run("sh", "-c", `docker inspect --format={{.HostConfig.NanoCpus}} $(docker ps --quiet --filter=name="$0") | sort -u`, c.name+"quartet-lab")
		if limits != "0\n" {
			c.t.Errorf("the experiment leaves these limits on the CPU: %s", limits)
		}
	}
}
