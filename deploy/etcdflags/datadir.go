package etcdflags

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/gatewayd"
)

// The paths of the program and of the directory for data in Quartet's container image.
const (
	imageProgram = "/quartet"
	imageData    = "/data"
)

// defaultDataDir returns etcd's default, <name>.etcd in the working directory. The container image starts in /, where
// its user cannot write. In the image, a directory that is missing and cannot be created is therefore placed in /data.
func defaultDataDir(name string) string {
	dir := name + ".etcd"
	program, _ := os.Executable() // empty after an error
	if _, err := os.Lstat(dir); program != imageProgram || !errors.Is(err, fs.ErrNotExist) {
		return dir
	}
	if err := unix.Access(filepath.Dir(dir), unix.W_OK); errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS) {
		return filepath.Join(imageData, dir)
	}
	return dir
}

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
