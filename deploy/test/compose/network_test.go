package compose

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestChangesOfNetworks starts with a network that has a custom name, a subnet and an option, and changes each of them.
func TestChangesOfNetworks(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	const (
		subnet = "ipam: {config: [{subnet: 10.213.77.0/24}]}, "
		option = "driver_opts: {com.docker.network.driver.mtu: '1400'}, "
	)
	name := "name: " + c.name + "-custom"
	configure := func(settings string) {
		c.write(filepath.Join(c.root, "docker-compose.override.yml"), "networks: {daemons: {"+settings+"}}")
	}
	configure(subnet + option + name)
	c.requireEnding("The cluster is healthy.")
	c.docker("network", "disconnect", c.name+"-custom", c.container("stored-1"))
	c.requireEnding("Reconnecting stored-1")

	var out string
	for _, change := range []struct{ settings, want string }{
		{subnet + name, "daemons still has com.docker.network.driver.mtu: 1400"},
		{subnet + strings.Replace(option, "1400", "1300", 1) + name, "daemons lacks com.docker.network.driver.mtu: 1300"},
		{subnet + option + name + "-2", "daemons still has " + name},
		{option + name, "daemons still has subnet: 10.213.77.0/24"},
	} {
		configure(change.settings)
		out = c.refuseChange(change.want)
	}
	c.shell(regexp.MustCompile(`docker.compose .* down.*`).FindString(out))
	for range 2 { // the second run finds the subnet that Docker has chosen
		c.requireEnding("The cluster is healthy.")
	}
}
