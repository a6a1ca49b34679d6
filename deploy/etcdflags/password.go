package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/quartet-kv/quartet/gatewayd"
)

const (
	passwordFileVariable = gatewayd.RootPasswordVariable + "_FILE"
	// passwordBytesMax is the part of a password that bcrypt uses. passwordFileBytesMax limits what is read of a file.
	passwordBytesMax     = 72
	passwordFileBytesMax = 4096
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
		fromFile, err := readPassword(path)
		if err != nil && password == "" && !c.HasData() && !c.Existing {
			return fmt.Errorf("%s: %w; a new cluster would have no auth", passwordFileVariable, err)
		}
		if err != nil {
			c.warn("environment variable %s is ignored: %v", passwordFileVariable, err)
		}
		password = cmp.Or(fromFile, password)
	}
	if len(password) > passwordBytesMax {
		c.warn("only the first %d bytes of %s count", passwordBytesMax, gatewayd.RootPasswordVariable)
		password = password[:passwordBytesMax]
	}
	c.Gateway.NewClusterPassword = password
	return nil
}

// readPassword returns the content of a file without its trailing line breaks. Its errors omit the path, which may be
// a password in the wrong variable.
func readPassword(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", errors.Unwrap(err)
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, passwordFileBytesMax))
	if err != nil {
		return "", errors.Unwrap(err)
	}
	password := strings.TrimRight(string(raw), "\r\n")
	if password == "" {
		return "", errors.New("the file is empty")
	}
	return password, nil
}
