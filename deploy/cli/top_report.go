package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize/english"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// topReport is a gatewaypb.LoadReport whose names are escaped text. No list is nil.
type topReport struct {
	Seconds         float64      `json:"seconds"`
	Gateways        []string     `json:"gateways"`
	MissingGateways []string     `json:"missing_gateways"`
	Total           topRates     `json:"total"`
	Clients         []topClient  `json:"clients"`
	Prefixes        []topRow     `json:"prefixes"`
	Keys            []topRow     `json:"keys"`
	Users           []topRow     `json:"users"`
	LateWatchers    []topWatcher `json:"late_watchers"`
	GatewayLoads    []topGateway `json:"gateway_loads"`
}

type topGateway struct {
	topRow
	Connections int64 `json:"connections"`
	Watchers    int64 `json:"watchers"`
}

type topRates struct {
	Requests float64 `json:"requests_per_second"`
	Bytes    float64 `json:"bytes_per_second"`
	Events   float64 `json:"events_per_second"`
}

type topRow struct {
	Name string `json:"name"`
	topRates
}

type topClient struct {
	topRow
	User          string `json:"user"`
	BusiestPrefix string `json:"busiest_prefix"`
}

type topWatcher struct {
	Gateway         string `json:"gateway"`
	Client          string `json:"client"`
	User            string `json:"user"`
	Key             string `json:"key"`
	RangeEnd        string `json:"range_end"`
	RevisionsBehind int64  `json:"revisions_behind"`
	Blocked         bool   `json:"blocked"`
}

func newTopReport(r *gatewaypb.LoadReport) *topReport {
	text := func(s string) string { return keytext.Escape([]byte(s)) }
	round := func(n float64) float64 { return math.Round(n*100) / 100 }
	row := func(r *gatewaypb.Rates) topRow {
		return topRow{keytext.Escape(r.GetName()), topRates{round(r.GetRequests()), round(r.GetBytes()), round(r.GetEvents())}}
	}
	return &topReport{
		Seconds: round(r.Seconds), Gateways: convertEach(r.Gateways, text), MissingGateways: convertEach(r.MissingGateways, text),
		Total: row(r.Total).topRates, Prefixes: convertEach(r.Prefixes, row), Keys: convertEach(r.Keys, row), Users: convertEach(r.Users, row),
		Clients: convertEach(r.Clients, func(c *gatewaypb.Rates) topClient {
			return topClient{row(c), text(c.User), keytext.Escape(c.BusiestPrefix)}
		}),
		GatewayLoads: convertEach(r.GatewayLoads, func(g *gatewaypb.GatewayLoad) topGateway {
			return topGateway{topRow{text(g.Name), topRates{round(g.Requests), round(g.Bytes), round(g.Events)}}, g.Connections, g.Watchers}
		}),
		LateWatchers: convertEach(r.LateWatchers, func(w *gatewaypb.LateWatcher) topWatcher {
			return topWatcher{text(w.Gateway), text(w.Client), text(w.User), keytext.Escape(w.Key), keytext.Escape(w.RangeEnd), w.RevisionsBehind, w.Blocked}
		}),
	}
}

func convertEach[From, To any](from []From, convert func(From) To) []To {
	to := make([]To, len(from))
	for i, f := range from {
		to[i] = convert(f)
	}
	return to
}

func (r *topReport) writeJSON(to io.Writer) error { return json.NewEncoder(to).Encode(r) }

// tables formats the report with at most rowsMax rows in each table. It omits empty tables.
func (r *topReport) tables(rowsMax int) string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s, last %.0f s: %s requests/s, %s/s, %s watch events/s\n", english.Plural(len(r.Gateways), "gateway", ""),
		r.Seconds, formatRate(r.Total.Requests), size(int64(r.Total.Bytes)), formatRate(r.Total.Events))
	if len(r.MissingGateways) > 0 {
		fmt.Fprintf(&text, "WARNING: no report from %s\n", strings.Join(r.MissingGateways, ", "))
	}
	table := func(head string, rows []string) {
		if len(rows) > 0 {
			w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
			fmt.Fprintf(w, "\n%s\n%s\n", head, strings.Join(rows[:min(len(rows), rowsMax)], "\n"))
			_ = w.Flush() // a Builder does not fail
		}
	}
	const rates = "  REQ/S   BYTES/S  EVENTS/S\t"
	table(rates+"CLIENT\tUSER\tBUSIEST PREFIX", convertEach(r.Clients, topClient.cells))
	table(rates+"PREFIX", convertEach(r.Prefixes, topRow.cells))
	table(rates+"KEY", convertEach(r.Keys, topRow.cells))
	table(rates+"USER", convertEach(r.Users, topRow.cells))
	table(rates+"GATEWAY\tCONNS\tWATCHERS", convertEach(r.GatewayLoads, topGateway.cells))
	table(" BEHIND\tSTATE\tWATCHER\tUSER\tRANGE\tGATEWAY", convertEach(r.LateWatchers, topWatcher.cells))
	return text.String()
}

// screen formats the report for a terminal, and leaves the last line for the cursor.
func (r *topReport) screen(width, height int) string {
	var lines []string
	for rows := height; rows > 0 && (lines == nil || len(lines) >= height); rows-- {
		lines = strings.Split(strings.TrimSuffix(r.tables(rows), "\n"), "\n")
	}
	lines = lines[:min(len(lines), height-1)]
	for i, line := range lines {
		if runes := []rune(line); len(runes) > width {
			lines[i] = string(runes[:width-1]) + "…"
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

func (r topRow) cells() string {
	return fmt.Sprintf("%7s  %8s  %8s\t%s", formatRate(r.Requests), size(int64(r.Bytes)), formatRate(r.Events), cmp.Or(r.Name, "-"))
}

func (c topClient) cells() string {
	return c.topRow.cells() + "\t" + cmp.Or(c.User, "-") + "\t" + cmp.Or(c.BusiestPrefix, "-")
}

func (g topGateway) cells() string {
	return fmt.Sprintf("%s\t%d\t%d", g.topRow.cells(), g.Connections, g.Watchers)
}

func (w topWatcher) cells() string {
	state, keys := "catching up", w.Key
	if w.Blocked {
		state = "blocked"
	}
	if w.RangeEnd != "" {
		keys = "[" + w.Key + ", " + w.RangeEnd + ")"
	}
	return fmt.Sprintf("%7d\t%s\t%s\t%s\t%s\t%s", w.RevisionsBehind, state, w.Client, cmp.Or(w.User, "-"), keys, w.Gateway)
}

func formatRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return fmt.Sprintf("%.0f", perSecond)
}
