// Command quartet contains all of Quartet in one program. Package cli has its commands.
package main

import "github.com/quartet-kv/quartet/deploy/cli"

func main() { cli.Main() }
