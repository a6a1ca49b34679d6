package compose

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestChangesOfNetworks starts with a network that has a custom name, a subnet and an option, and changes each of them.
// Its labels stay the same, but "compose config" quotes and folds them.
func TestChangesOfNetworks(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	const (
		subnet = "ipam: {config: [{subnet: 10.213.77.0/24}]}, "
		option = "driver_opts: {com.docker.network.driver.mtu: '1400'}, "
	)
	labels := `labels: {name: a, price: '$$5, "it''s" a\b', lines: "one\ntwo: 2\n", long: ` + strings.Repeat("word ", 40) + "}, "
	name := "name: " + c.name + "-custom"
	configure := func(settings string) {
		c.write(filepath.Join(c.root, "docker-compose.override.yml"), "networks: {daemons: {"+labels+settings+"}}")
	}
	configure(subnet + option + name)
	c.requireEnding("The cluster is healthy.")
	c.docker("network", "disconnect", c.name+"-custom", c.container("stored-1"))
	c.requireEnding("Reconnecting stored-1")

	var out string
	for _, change := range []struct{ settings, want string }{
		{subnet + name, "daemons still has com.docker.network.driver.mtu: 1400"},
		{subnet + strings.Replace(option, "1400", "1300", 1) + name, "daemons lacks com.docker.network.driver.mtu: 1300"},
		{option + name, "daemons still has subnet: 10.213.77.0/24"},
		{subnet + option + name + "-2", "daemons still has " + name}, // the new network needs the subnet of the old one
	} {
		configure(change.settings)
		out = c.refuseChange(change.want)
	}
	c.shell(regexp.MustCompile(`docker.compose .* down.*`).FindString(out))
	c.requireEnding("The cluster is healthy.")
}
