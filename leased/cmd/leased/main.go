// Command leased runs the lease daemon of one member.
package main

import (
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func main() { daemon.Main(leased.Command()) }
