// Command etcd37 is etcd at a pinned version. Tests and benchmarks compare Quartet with it. It is a
// separate module, so that its version and dependencies are independent of Quartet's.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
