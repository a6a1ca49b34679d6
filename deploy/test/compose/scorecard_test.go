package compose

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// listScorecardObjects prints the containers, volumes, networks and images of the scorecard's projects.
const listScorecardObjects = `docker ps --all --filter=name=quartet-bench- --format='{{.Names}}'
docker volume ls --filter=name=quartet-bench- --quiet
docker network ls --filter=name=quartet-bench- --format='{{.Name}}'
docker images 'quartet-bench-*' --format='{{.Repository}}'`

func TestScorecardMeasuresAndRemovesItsContainers(t *testing.T) {
	tier.Compose.Require(t)
	if os.Geteuid() != 0 {
		t.Skip("reading the usage of containers needs root")
	}
	findCompose(t)
	// If the password reached the cluster, every request would fail.
	c := &composed{t: t, ctx: t.Context(), root: repository, env: append(os.Environ(), "QUARTET_ROOT_PASSWORD=secret")}
	before := c.run("sh", "-ec", listScorecardObjects)
	out := c.run("go", "run", "./deploy/test/benchmarks", "scorecard",
		"--targets=compose,etcd37-docker", "--scenarios=updates", "--rounds=1", "--duration=1s")
	if !regexp.MustCompile(`\| compose \| CPU, µs per update \| [1-9]\S* \(\S+×\) \| [1-9]`).MatchString(out) {
		t.Errorf("the table lacks the CPU of both targets:\n%s", out)
	}
	for name := range strings.FieldsSeq(c.run("sh", "-ec", listScorecardObjects)) {
		if !strings.Contains(before, name) {
			t.Errorf("%s was not removed", name)
		}
	}
}
