package stored_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
	"github.com/quartet-kv/quartet/stored/offline"
)

// flipText corrupts the first occurrence of text in the first segment of the store in dir.
func flipText(t *testing.T, dir, text string) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "segments", "*.seg"))
	must(t, err)
	raw, err := os.ReadFile(paths[0])
	must(t, err)
	raw[bytes.Index(raw, []byte(text))] ^= 1
	must(t, os.WriteFile(paths[0], raw, 0o600))
}

// salvageFixture writes a fenced store with authentication and 302 keys. Each command begins a block.
func salvageFixture(t *testing.T) *datadir.Dir {
	d := &datadir.Dir{DataDir: t.TempDir(), Engine: stored.EnginePebble, Log: slog.New(slog.DiscardHandler)}
	rows, err := d.Open(datadir.Quietly)
	must(t, err)
	stamp, revision := engine.Stamp(1), int64(1)
	add := func(key, value []byte) { must(t, rows.Append(engine.Row{Key: key, Value: value, Stamp: stamp})) }
	endCommand := func() { add(row.GatewayKey("padding"), make([]byte, 5000)); stamp++ }
	change := func(key, value string) {
		revision++
		var encoded []byte
		if value != "" {
			encoded = kv.Encode(&keyspace.Item{Key: []byte(key), Value: []byte(value), Create: 2, Mod: revision, Version: 1})
		}
		add(row.Key([]byte(key)), encoded)
		add(row.HistoryKey(revision), (&row.History{Stamp: uint64(stamp), Changes: []row.Change{{Key: []byte(key), Delete: value == ""}}}).Encode())
	}
	add(row.AuthKey(row.AuthHead, ""), auth.New().EncodeHead())
	add(row.AuthKey(row.AuthUser, auth.Root), (&auth.User{User: &authpb.User{Name: []byte(auth.Root), Password: []byte("PASSWORD")}}).Encode())
	endCommand()
	for _, c := range [][2]string{{"a\n", "outdated"}, {"gone", "outdated"}, {"gone", ""}, {"a\n", "UPDATE" + rowstoretest.Noise(6000)}, {"b", "CREATE"}} {
		if change(c[0], c[1]); c[1] == "" {
			add(row.GatewayKey("DELETE"), row.Present())
		}
		endCommand()
	}
	add(row.AuthKey(row.AuthHead, ""), (&auth.State{Enabled: true, Revision: 2, Secret: []byte("ENABLE")}).EncodeHead())
	for i := range 300 {
		endCommand()
		change(fmt.Sprint("key", i), "value")
	}
	must(t, errors.Join(rows.Checkpoint(engine.Position{Stamp: stamp}), rows.Close(), d.Fence(datadir.FenceNote{Reason: "test"})))
	return d
}

func TestSalvage(t *testing.T) {
	const root = "uncertain user \"root\"\n"
	for _, k := range []struct {
		flip, remove, list string
		keys               int64
	}{
		{"UPDATE", "", "lost key \"a\\n\"\n", 301},
		{"UPDATE", "segments/MANIFEST", "lost key \"a\\n\"\n", 301},
		{"UPDATE", "segments/MANIFEST BLOCKS", "lost key \"a\\n\"\n" + root, 301},
		{"CREATE", "", "lost key \"b\"\n", 301},
		{"DELETE", "", "", 302},
		{"DELETE", "index", "uncertain key \"gone\"\n" + root, 303},
		{"ENABLE", "", "lost authentication settings\n", 302},
		{"ENABLE", "index", "uncertain authentication settings\n" + root, 302},
		{"PASSWORD", "", "lost user \"root\"\n", 302},
	} {
		t.Run(k.flip+" "+k.remove, func(t *testing.T) {
			t.Parallel()
			d := salvageFixture(t)
			flipText(t, d.StorePath(), k.flip)
			for name := range strings.FieldsSeq(k.remove) {
				must(t, os.RemoveAll(filepath.Join(d.StorePath(), name)))
			}
			before := segmentFiles(t, d.StorePath())
			var list strings.Builder
			o := offline.SalvageOptions{File: filepath.Join(t.TempDir(), "out.db"), List: &list}
			got, err := offline.Salvage(d.DataDir, d.Engine, o, d.Log, nil)
			if o.DisableAuth = k.flip == "PASSWORD"; o.DisableAuth {
				if err == nil || !strings.Contains(err.Error(), "--disable-auth") {
					t.Fatalf("without the user root, Salvage returned %v", err)
				}
				list.Reset()
				got, err = offline.Salvage(d.DataDir, d.Engine, o, d.Log, nil)
			}
			must(t, err)
			if list.String() != k.list || got.Keys != k.keys || got.AuthEnabled == o.DisableAuth || got.Incomplete != (k.remove != "") {
				t.Errorf("Salvage returned %+v and listed:\n%s", got, &list)
			}
			sameSegments(t, d.StorePath(), before)
			restored, err := offline.Restore(offline.RestoreConfig{File: o.File, DataDir: t.TempDir(), Engine: d.Engine, Epoch: 2}, d.Log, nil)
			if err != nil || restored.Keys != k.keys || restored.Revision != got.Revision {
				t.Errorf("the restore returned %+v, %v", restored, err)
			}
			if _, err := offline.Salvage(d.DataDir, d.Engine, o, d.Log, nil); err == nil {
				t.Error("Salvage has replaced an existing file")
			}
		})
	}
}
