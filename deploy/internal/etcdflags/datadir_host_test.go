package etcdflags

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultDataDirectoryOverlooksNoData(t *testing.T) {
	const own, volume = "var/lib/etcd/m1.etcd", "bitnami/etcd/data"
	bitnami, image := host{bitnami: true}, host{image: true}
	for name, c := range map[string]struct {
		host        host
		data        string // the directories with data
		inCluster   bool
		variable    string // is set to the directory with data
		want, other string
	}{
		"Bitnami's volume":         {host: bitnami, data: volume, want: volume},
		"a new volume":             {host: bitnami, want: volume},
		"own data, a new volume":   {host: bitnami, data: own, want: own},
		"own data, a used volume":  {host: bitnami, data: own + " " + volume, want: own, other: volume},
		"a machine with others":    {data: volume + " var/lib/etcd/default var/lib/etcd/m2.etcd", want: own},
		"a new container":          {host: image, want: own},
		"another image's default":  {host: image, data: "m1.etcd", inCluster: true, want: own, other: "m1.etcd"},
		"a volume for --data-dir":  {host: image, data: "etcd-data", want: own, other: "etcd-data"},
		"another name":             {host: image, data: "var/lib/etcd/m2.etcd", want: own, other: "var/lib/etcd/m2.etcd"},
		"a volume shared by peers": {host: image, data: "var/lib/etcd/m2.etcd", inCluster: true, want: own},
		"above Bitnami's default":  {host: host{image: true, bitnami: true}, data: "bitnami/etcd", want: volume, other: "bitnami/etcd"},
		"an ignored variable":      {data: "srv", variable: "QUARTET_MEMBER_DATA_DIR", want: own, other: "srv"},
		"a variable beside a file": {data: "srv", variable: "ETCD_DATA_DIR", want: own, other: "srv"},
		"own data beside others":   {host: image, data: own + " m1.etcd", want: own},
	} {
		t.Run(name, func(t *testing.T) {
			root, err := filepath.EvalSymlinks(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			for _, dir := range append(strings.Fields(c.data), "tmp/unrelated") {
				if err := os.MkdirAll(filepath.Join(root, dir, "member"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			work := filepath.Join(root, filepath.Dir(own))
			if err := os.MkdirAll(work, 0o700); err != nil {
				t.Fatal(err)
			}
			t.Chdir(work)
			if c.variable != "" {
				t.Setenv(c.variable, filepath.Join(root, c.data))
			}
			c.host.root = root
			dir := c.host.defaultDataDir("m1")
			other := strings.TrimPrefix(c.host.otherData(dir, !c.inCluster), root+"/")
			dir, err = filepath.Abs(dir)
			if err != nil || dir != filepath.Join(root, c.want) || other != c.other {
				t.Errorf("the member uses %s and overlooks %q (%v), want %s and %q", dir, other, err, c.want, c.other)
			}
		})
	}
}
