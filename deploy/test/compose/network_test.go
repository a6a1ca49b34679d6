package compose

import (
	"path/filepath"
	"regexp"
	"strings"
)

const (
	customSubnet = "ipam: {config: [{subnet: 10.213.77.0/24}]}, "
	customOption = "driver_opts: {com.docker.network.driver.mtu: '1400'}, "
)

// configureNetwork overrides the network "daemons". Its labels stay the same, but "compose config" quotes and folds them.
func (c *composed) configureNetwork(settings string) {
	labels := `labels: {name: a, price: '$$5, "it''s" a\b', lines: "one\ntwo: 2\n", long: ` + strings.Repeat("word ", 40) + "}, "
	c.write(filepath.Join(c.root, "docker-compose.override.yml"), "networks: {daemons: {"+labels+settings+"}}")
}

// changeNetwork starts with a network that has a custom name, a subnet and an option, and changes each of them.
func (c *composed) changeNetwork() {
	name := "name: " + c.name + "-custom"
	var out string
	for _, change := range []struct{ settings, want string }{
		{customSubnet + name, "daemons still has com.docker.network.driver.mtu: 1400"},
		{customSubnet + strings.Replace(customOption, "1400", "1300", 1) + name, "daemons lacks com.docker.network.driver.mtu: 1300"},
		{customOption + name, "daemons still has subnet: 10.213.77.0/24"},
		{customSubnet + customOption + name + "-2", "daemons still has " + name}, // the new network needs the subnet of the old one
	} {
		c.configureNetwork(change.settings)
		out = c.refuseChange(change.want)
	}
	c.shell(regexp.MustCompile(`docker.compose .* down.*`).FindString(out))
	c.requireEnding("The cluster is healthy.")
}
