package cli

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestTopFitsTheTerminalAndEscapesNames(t *testing.T) {
	name := "\x1b[2J\n\t\xff" + strings.Repeat("é", 100)
	rows := slices.Repeat([]*gatewaypb.Rates{{Name: []byte(name), User: name, BusiestPrefix: []byte(name)}}, 50)
	report := newTopReport(&gatewaypb.LoadReport{
		MissingGateways: []string{name}, Clients: rows, Prefixes: rows, Keys: rows, Users: rows, GatewayLoads: []*gatewaypb.GatewayLoad{{Name: name}},
		LateWatchers: []*gatewaypb.LateWatcher{{Gateway: name, Client: name, User: name, Key: []byte(name), RangeEnd: []byte(name)}},
	})
	if text := report.tables(50); strings.Contains(text, "\x1b") || !utf8.ValidString(text) {
		t.Errorf("a name is not escaped: %q", text)
	}
	for width, height := range map[int]int{1: 2, 40: 10, 80: 24, 200: 60} {
		screen := report.screen(width, height)
		lines := strings.Split(screen, "\n")
		if len(lines) > height || slices.ContainsFunc(lines, func(l string) bool { return utf8.RuneCountInString(l) > width }) {
			t.Errorf("the screen exceeds %dx%d:\n%s", width, height, screen)
		}
		if height >= 24 && !strings.Contains(screen, "BEHIND") {
			t.Errorf("the last table is missing at %dx%d:\n%s", width, height, screen)
		}
	}
}

func TestTopRefusesBadFlags(t *testing.T) {
	for _, flag := range []string{"--sort=size", "--limit=0", "--limit=1001", "--write-out=yaml"} {
		cmd := topCommand()
		cmd.SetArgs([]string{flag})
		if err := cmd.Execute(); err == nil || !strings.HasPrefix(err.Error(), flag+": use") {
			t.Errorf("%s: %v", flag, err)
		}
	}
}
