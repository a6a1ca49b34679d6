// Command simulate estimates the write throughput of one Raft group with a model, for hardware on which
// Quartet has not been measured. It prints the Markdown table of README.md, with the utilization of the
// CPU, the disk and the network in each scenario.
package main

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
)

func main() { fmt.Print(table()) }

// usual is the baseline that each row modifies. Only the CPU time of a put is measured; the other values are
// assumptions (see README.md).
var usual = group{
	members: 3, clients: 4000, valueBytes: 256,
	cpuSeconds: 26e-6, cores: 2,
	syncSeconds: 1e-3, diskBytesPerSecond: 500e6,
	roundTripSeconds: 0.2e-3, networkBytesPerSecond: 10e9 / 8,
}

var rows = []struct {
	name   string
	change func(*group)
}{
	{"baseline", func(*group) {}},
	{"one client", func(g *group) { g.clients = 1 }},
	{"10 ms per fsync", func(g *group) { g.syncSeconds = 10e-3 }},
	{"10 ms per fsync, 100 clients", func(g *group) { g.syncSeconds, g.clients = 10e-3, 100 }},
	{"30 ms round trip, 100 clients", func(g *group) { g.roundTripSeconds, g.clients = 30e-3, 100 }},
	{"16 KiB values", func(g *group) { g.valueBytes = 16 << 10 }},
	{"16 KiB values, 1 Gbit/s", func(g *group) { g.valueBytes, g.networkBytesPerSecond = 16<<10, 1e9/8 }},
	{"16 KiB values, 1 Gbit/s, five members", func(g *group) { g.valueBytes, g.networkBytesPerSecond, g.members = 16<<10, 1e9/8, 5 }},
}

func table() string {
	var b strings.Builder
	b.WriteString("| scenario | puts per second | mean latency, ms | CPU used | disk bandwidth used | leader's network used |\n|---|---|---|---|---|---|\n")
	for _, row := range rows {
		g := usual
		row.change(&g)
		rate := g.simulate()
		cpu, disk, network := g.costs()
		fmt.Fprintf(&b, "| %s | %s | %.1f | %.0f%% | %.0f%% | %.0f%% |\n", row.name, humanize.Comma(int64(rate+50)/100*100),
			1000*float64(g.clients)/rate, 100*rate*cpu, 100*rate*disk, 100*rate*network)
	}
	return b.String()
}
