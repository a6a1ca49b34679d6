// Command quartet is the program that package harness builds. Unlike deploy/cmd/quartet, it belongs to the module
// deploy, so every module that imports harness can build it.
package main

import "github.com/quartet-kv/quartet/deploy/cli"

func main() { cli.Main() }
