package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestUpMarkerFollowsTheEngine(t *testing.T) {
	for _, k := range []struct{ marker, store, flag, wantMarker, wantFlag, wantErr string }{
		{marker: "badger", store: "badger", flag: "pebble", wantMarker: "pebble", wantFlag: "pebble"},
		{marker: "badger", store: "pebble", wantMarker: "pebble"}, // after "store convert"
		{marker: "badger", store: "pebble", flag: "badger", wantMarker: "badger", wantFlag: "badger"},
		{marker: "memory", wantMarker: "memory", wantFlag: "memory"},
		{marker: "pebble", store: "pebble", flag: "memory", wantMarker: "pebble", wantFlag: "memory", wantErr: "holds a store"},
	} {
		dir := t.TempDir()
		marker := func(engine string) string { return "members=1 engine=" + engine + " split=false\n" }
		if err := os.MkdirAll(filepath.Join(dir, "m1", "store", k.store), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "cluster"), []byte(marker(k.marker)), 0o600); err != nil {
			t.Fatal(err)
		}
		c := upConfig{members: 1}
		c.daemons.Store.Engine = k.flag
		if err := (&upConfig{members: 3, daemons: c.daemons}).remember(dir); err == nil {
			t.Errorf("%+v: another number of members was accepted", k)
		}
		if err := c.remember(dir); (err == nil) != (k.wantErr == "") || err != nil && !strings.Contains(err.Error(), k.wantErr) {
			t.Errorf("%+v: got %v", k, err)
		}
		if got, _ := os.ReadFile(filepath.Join(dir, "cluster")); string(got) != marker(k.wantMarker) || c.daemons.Store.Engine != k.wantFlag {
			t.Errorf("%+v: the marker is %q, and the stores get --engine=%s", k, got, c.daemons.Store.Engine)
		}
	}
}
