// Command consensusd runs the consensus daemon of one member.
package main

import (
	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func main() { daemon.Main(consensusd.Command()) }
