// Command stored runs the storage daemon as a separate process.
package main

import (
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/stored"
)

func main() { daemon.Main(stored.Command()) }
