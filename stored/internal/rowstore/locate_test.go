package rowstore_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestLocatedReadFindsOnlyItsOwnVersion(t *testing.T) {
	rows := rowstoretest.Memory(t).WithDefaultSizes().Open(t)
	stamp := engine.Stamp(0)
	put := func(key string, revision int64, valueBytes int) []byte {
		stamp++
		encoded := kv.Encode(&keyspace.Item{Key: []byte(key), Value: make([]byte, valueBytes), Create: 1, Mod: revision, Version: 1})
		err := rows.Append(engine.Row{Key: row.Key([]byte(key)), Value: encoded, Stamp: stamp})
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	put("other", 5, 10)
	put("shadowed", 2, 10) // the records of these two get revision 5
	unordered := put("unordered", 3, 10)
	shadowed := put("shadowed", 5, 10)
	before := stamp
	for i := range 4 {
		put(fmt.Sprint("long", i), 6, 5000)
	}
	put("shadowed", 7, 5000)
	put("unordered", 8, 5000)
	put("last", 9, 5000)
	for _, c := range []struct {
		key      string
		revision int64
		want     []byte
	}{{"shadowed", 5, shadowed}, {"unordered", 3, unordered}} {
		location, ok := rows.Locate(c.revision)
		got, err := rows.GetLocated([]byte(c.key), location, before)
		if !ok || err != nil || !bytes.Equal(got, c.want) {
			t.Errorf("%s: got %q, %t, %v; want %q", c.key, got, ok, err, c.want)
		}
	}
	for revision, want := range map[int64]bool{6: false, 7: true, 9: false, 10: false} {
		_, ok := rows.Locate(revision)
		if ok != want {
			t.Errorf("revision %d is located: %t, want %t", revision, ok, want)
		}
	}
}
