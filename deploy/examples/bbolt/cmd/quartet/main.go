// Command quartet is Quartet with the additional storage engine bbolt.
package main

import (
	"log"

	"github.com/quartet-kv/quartet/deploy/cli"
	"github.com/quartet-kv/quartet/stored"

	bbolt "example.com/quartet-bbolt"
)

func main() {
	if err := stored.RegisterEngine("bbolt", bbolt.Driver()); err != nil {
		log.Fatal(err)
	}
	cli.Main()
}
