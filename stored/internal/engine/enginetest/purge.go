package enginetest

import (
	"fmt"
	"math"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func named(key string, s engine.Stamp) engine.Version {
	return engine.Version{Key: []byte(key), Stamp: s}
}

func mustPurge(t testing.TB, e engine.Engine, floor engine.Stamp, versions ...engine.Version) {
	t.Helper()
	if err := e.Purge(floor, versions); err != nil {
		t.Fatalf("purge at %d: %v", floor, err)
	}
}

// checkAcrossRestarts runs check now, after a restart, after Reclaim and after another restart. No Sync
// follows Reclaim, so the engine must accept its merged tables by itself. It closes the engine.
func checkAcrossRestarts(t *testing.T, d Disk, e engine.Engine, check func(engine.Engine)) {
	t.Helper()
	defer func() { mustClose(t, e) }()
	restart := func() {
		mustClose(t, e)
		e = d.Open(t)
	}
	check(e)
	mustSync(t, e)
	restart()
	check(e)
	if err := engine.Reclaim(e); err != nil {
		t.Fatal(err)
	}
	check(e)
	restart()
	check(e)
}

// purgeRemovesOlderVersions names versions above the floor, so the engine may drop nothing else.
func purgeRemovesOlderVersions(t *testing.T, d Disk) {
	e := d.Open(t)
	mustCommit(t, e, 9,
		row("a", "1", 1), row("a", "2", 2), row("a", "5", 5), row("a", "7", 7),
		row("a\x00", "1", 1),
		row("b", "3", 3), row("b", "4", 4),
		row("c", "2", 2), row("c", "6", 6),
		row("d", "1", 1), row("d", "9", 9))
	mustSync(t, e)
	mustPurge(t, e, 0, named("a", 5), named("b", 4), named("c", 4), named("absent", 8))
	checkAcrossRestarts(t, d, e, func(e engine.Engine) {
		wantRows(t, e, engine.IterOptions{At: 9, AllVersions: true}, "a=7@7", "a\x00=1@1", "c=6@6", "d=9@9", "d=1@1")
		wantRows(t, e, engine.IterOptions{At: 5, AllVersions: true}, "a\x00=1@1", "d=1@1")
		wantRows(t, e, engine.IterOptions{At: 6}, "a\x00=1@1", "c=6@6", "d=1@1")
		wantNone(t, e, "a", 6)
		wantNone(t, e, "b", 9)
	})
}

// purgeHighestStamp removes the newest row of the whole engine. The restarts before the purge leave
// enough tables for Reclaim to merge.
func purgeHighestStamp(t *testing.T, d Disk) {
	const last = 6
	e := d.Open(t)
	mustCommit(t, e, 1, row("kept", "1", 1))
	for s := engine.Stamp(2); s <= last; s++ {
		mustCommit(t, e, s, row("gone", fmt.Sprint(s), s))
		mustSync(t, e)
		mustClose(t, e)
		e = d.Open(t)
	}
	mustPurge(t, e, last, named("gone", last))
	checkAcrossRestarts(t, d, e, func(e engine.Engine) {
		wantRows(t, e, engine.IterOptions{At: last, AllVersions: true}, "kept=1@1")
		wantNone(t, e, "gone", last)
	})
}

// purgeManyVersions purges keys with thousands of versions. Each restart writes a table, so the
// versions lie in several tables and in the memtable.
func purgeManyVersions(t *testing.T, d Disk) {
	const tables, perTable, last = 4, 700, (4 + 1) * 700
	e := d.Open(t)
	mustCommit(t, e, 1, row("all\x00", "x", 1), row("most\x00", "x", 1))
	for table := range engine.Stamp(tables + 1) {
		var rows []engine.Row
		for s := table*perTable + 1; s <= (table+1)*perTable; s++ {
			rows = append(rows, row("all", "v", s), row("most", "v", s))
		}
		mustCommit(t, e, (table+1)*perTable, rows...)
		if mustSync(t, e); table < tables {
			mustClose(t, e)
			e = d.Open(t)
		}
	}
	mustPurge(t, e, 0, named("all", 1000), named("most", 1000))
	mustPurge(t, e, 0, named("all", last), named("most", last-2))
	checkAcrossRestarts(t, d, e, func(e engine.Engine) {
		wantRows(t, e, engine.IterOptions{At: math.MaxUint64, AllVersions: true, KeysOnly: true},
			"all\x00@1", fmt.Sprint("most@", last), fmt.Sprint("most@", last-1), "most\x00@1")
		wantRows(t, e, engine.IterOptions{Lower: []byte("most"), Upper: []byte("most\x00"), At: last - 2, AllVersions: true})
		wantNone(t, e, "all", last)
		wantGet(t, e, "most", last-1, "v", last-1)
	})
}

// largestRows commits and purges more rows of the largest size than a small memtable holds.
func largestRows(t *testing.T, d Disk) {
	const n = 80
	rows := make([]engine.Row, n)
	var purged []engine.Version
	for i := range rows {
		key := noise(uint64(i), engine.KeyBytesMax)
		key[0] = byte(i)
		rows[i] = engine.Row{Key: key, Value: noise(uint64(n+i), engine.ValueBytesMax), Stamp: 1}
		if i%2 == 1 {
			purged = append(purged, engine.Version{Key: key, Stamp: 1})
		}
	}
	e := d.Open(t)
	mustCommit(t, e, 1, rows...)
	mustSync(t, e)
	mustPurge(t, e, 1, purged...)
	checkAcrossRestarts(t, d, e, func(e engine.Engine) {
		it := e.Iterate(engine.IterOptions{At: 1, AllVersions: true})
		defer it.Close()
		for i := 0; i < n; i += 2 {
			if !it.Next() || string(it.Row().Key) != string(rows[i].Key) || string(it.Row().Value) != string(rows[i].Value) {
				t.Fatalf("row %d is missing or differs: %v", i, it.Err())
			}
		}
		if it.Next() || it.Err() != nil {
			t.Fatalf("the iterator does not end after the last row: %v", it.Err())
		}
	})
}
