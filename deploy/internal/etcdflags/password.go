package etcdflags

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	passwordFileVariable = gatewayd.RootPasswordVariable + "_FILE"
	// passwordBytesMax is the part of a password that bcrypt uses.
	passwordBytesMax = 72
)

// rootPassword reads the variables that enable auth: Quartet's own, and those of Bitnami's image of etcd. As in that image,
// they also count beside a configuration file, and a usable password file takes precedence.
//
// A member that may form a cluster refuses to start if it has only an unusable file, because the cluster would be open.
//
// The start scripts of that image enable auth themselves, and fail or wait for a minute if auth is already enabled. They
// reveal themselves by two variables that they export.
func (c *Config) rootPassword(env map[string]string) error {
	c.Gateway.RootPassword = env["QUARTET_MEMBER_ROOT_PASSWORD"]
	password := env[gatewayd.RootPasswordVariable]
	if password != "" && env["BITNAMI_ROOT_DIR"] != "" && env["ETCD_DAEMON_USER"] != "" {
		c.warn("environment variable %s is left to Bitnami's start script, which enables auth", gatewayd.RootPasswordVariable)
		return nil
	}
	if path := env[passwordFileVariable]; path != "" {
		file, err := settings.ReadSecret(path)
		if err == nil && file.Text == "" {
			err = errors.New("the file is empty")
		}
		if err != nil && password == "" && !c.HasData() && !c.Existing {
			return fmt.Errorf("%s: %w; a new cluster would have no auth", passwordFileVariable, err)
		}
		if err != nil {
			c.warn("environment variable %s is ignored: %v", passwordFileVariable, err)
		}
		password = cmp.Or(file.Text, password)
	}
	if len(password) > passwordBytesMax {
		c.warn("only the first %d bytes of %s count", passwordBytesMax, gatewayd.RootPasswordVariable)
		password = password[:passwordBytesMax]
	}
	c.Gateway.NewClusterPassword = password
	return nil
}

// checkMisplacedPassword refuses to form a cluster without auth while the password is in the variable of another
// command. A member with data only warns of the variable, so that an upgrade does not stop it.
func (f *Flags) checkMisplacedPassword(c *Config, env map[string]string) error {
	file := f.fs.Lookup("root-password-file")
	if c.Gateway.RootPassword != "" || c.Gateway.NewClusterPassword != "" || (file != nil && file.Changed) || c.HasData() || c.Existing {
		return nil
	}
	for _, name := range []string{"QUARTET_ROOT_PASSWORD", "QUARTET_GATEWAYD_ROOT_PASSWORD"} {
		if env[name] != "" {
			return fmt.Errorf("a member does not read %s, so the new cluster would have no auth; set QUARTET_MEMBER_ROOT_PASSWORD, or unset %[1]s", name)
		}
	}
	return nil
}
