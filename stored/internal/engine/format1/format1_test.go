package format1

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	pebbledb "github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

var discard = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestValueHoldsTheRestOfALongKey(t *testing.T) {
	const keys = 40
	s := Store{Engine: memory.New()}
	key := func(i int) []byte { return fmt.Appendf(make([]byte, longkey.OldHead), "%0200d", i) }
	stored := func(i int) []byte { return fmt.Appendf(binary.AppendUvarint(nil, 200), "%0200dv", i) }
	put := func(i int, value []byte) {
		must(t, s.Engine.Write([]engine.Row{{Key: longkey.OldHead.Short(key(i)), Value: value, Stamp: 1}}))
	}
	for i := range keys {
		put(i, stored(i))
	}
	it := s.Iterate(engine.IterOptions{At: 1})
	defer it.Close()
	for i := range keys {
		if v, _, err := s.Get(key(i), 1); string(v) != "v" || !it.Next() || !bytes.Equal(it.Row().Key, key(i)) {
			t.Fatalf("key %d is not read: get %v, iterate %v", i, err, it.Err())
		}
	}
	for name, value := range map[string][]byte{"empty": nil, "truncated": stored(5)[:100], "another key's": stored(6)} {
		put(5, value)
		if _, _, err := s.Get(key(5), 1); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("%s value: %v, want corruption", name, err)
		}
	}
}

func TestPebbleDamage(t *testing.T) {
	dir := filetest.Killed(t, func(dir string) (engine.Engine, error) { return pebble.Open(dir, pebble.SmallConfig(), discard) })
	// Release 0.1.0 adds the manifest to the record of a sync.
	db, err := pebbledb.Open(dir, &pebbledb.Options{DisableAutomaticCompactions: true})
	must(t, err)
	desc, err := pebbledb.Peek(dir, vfs.Default)
	must(t, err)
	manifest, err := os.ReadFile(desc.ManifestFilename)
	must(t, err)
	position, done, err := db.Get([]byte("synced"))
	must(t, err)
	record := fmt.Appendf(nil, `{"Manifest":{"Name":%q,"Bytes":%d,"CRC":%d},%s`,
		filepath.Base(desc.ManifestFilename), len(manifest), crc32.Checksum(manifest, crc32.MakeTable(crc32.Castagnoli)), position[1:])
	must(t, errors.Join(done.Close(), db.Set([]byte("synced"), record, pebbledb.Sync), db.Close()))

	open := func(dir string) (engine.Engine, error) {
		s, err := OpenPebble(dir, pebble.SmallConfig(), discard)
		return s.Engine, err
	}
	intact, err := open(dir)
	must(t, err)
	must(t, intact.Close())
	filetest.Damage(t, dir, open, filetest.ExactRows)
}
