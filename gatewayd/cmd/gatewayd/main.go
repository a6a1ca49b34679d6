// Command gatewayd runs a Quartet gateway, which serves the etcd v3 API, as a standalone process.
package main

import (
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func main() { daemon.Main(gatewayd.Command()) }
