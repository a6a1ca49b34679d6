package rowstore_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestImporterCheckpointsUntilTheDiskIsFull(t *testing.T) {
	errFull, checks := errors.New("full"), 0
	i := rowstore.NewImporter(rowstoretest.Memory(t).Open(t), func() error {
		if checks++; checks == 3 {
			return errFull
		}
		return nil
	})
	var err error
	rows := 0
	for ; err == nil && rows < 1_000_000; rows++ {
		err = i.Import(engine.Row{Key: row.GatewayKey(fmt.Sprint(rows)), Value: []byte("v"), Stamp: 1})
	}
	if !errors.Is(err, errFull) {
		t.Fatalf("after %d rows: %v", rows, err)
	}
	found := 0
	err = i.Survey(engine.IterOptions{At: 1}, func(engine.Stamp) bool { return true }, func(r engine.Row, size int) error {
		if string(r.Value) == "v" && size == 1 {
			found++
		}
		return nil
	})
	if err != nil || found != rows {
		t.Errorf("found %d of %d rows: %v", found, rows, err)
	}
}
