package etcdflags

import (
	"cmp"
	"path/filepath"

	"github.com/quartet-kv/quartet/gatewayd"
)

// warnOfDefaultDataDir begins with the words of etcd's warning. A Compose file for Bitnami's image leaves the directory
// to that image's script, and must set one of three variables, by which it is recognized.
func (c *Config) warnOfDefaultDataDir(env map[string]string) {
	if c.values["data-dir"] != "" {
		return
	}
	remedy := "set --data-dir or ETCD_DATA_DIR if the data belongs elsewhere"
	if cmp.Or(env["ALLOW_NONE_AUTHENTICATION"], env[gatewayd.RootPasswordVariable], env[passwordFileVariable]) != "" {
		remedy = "a volume for Bitnami's image needs ETCD_DATA_DIR=/bitnami/etcd/data"
	}
	dir, _ := filepath.Abs(c.DataDir) // empty after an error
	c.warn("'data-dir' was empty; using default %s; %s", cmp.Or(dir, c.DataDir), remedy)
}
