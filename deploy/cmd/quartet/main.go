// Command quartet contains all of Quartet in one program. Package cli has its commands.
//
// "go install ...@latest" builds this file with the pinned commit of package cli, so it must use nothing but cli.Main.
package main

import "github.com/quartet-kv/quartet/deploy/cli"

func main() { cli.Main() }
