package etcdflags

import "fmt"

// unsupported handles the settings that ask for a feature of etcd which Quartet lacks.
func (c *Config) unsupported() (problems []error) {
	v := c.values
	switch {
	case v["proxy"] == "off":
	case c.HasData() || !c.onCommandLine["proxy"]:
		// etcd 3.6 ignores the variable and the key. Older versions ignore the flag in a member's directory.
		c.warn("--proxy=%s is ignored, because Quartet has no v2 proxy; this process runs as a member", v["proxy"])
	default:
		problems = append(problems, fmt.Errorf("--proxy=%s: Quartet has no v2 proxy; point the clients at the members, "+
			"or run `quartet gatewayd` on this machine; to run a member here, remove --proxy", v["proxy"]))
	}
	if c.on("enable-v2") || v["enable-v2v3"] != "" {
		c.warn("the v2 API is enabled in the configuration, but Quartet serves only the v3 API; requests to /v2 fail")
	}
	if v["initial-cluster"] != "" || v["discovery-srv"] != "" || c.HasData() {
		return problems // the membership is known without the discovery service
	}
	for _, flag := range []string{"discovery", "discovery-endpoints", "discovery-token"} {
		if v[flag] != "" {
			return append(problems, fmt.Errorf("--%s: Quartet cannot bootstrap through etcd's discovery service; "+
				"list the members with --initial-cluster, or use DNS with --discovery-srv", flag))
		}
	}
	return problems
}
