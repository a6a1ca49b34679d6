package etcdfile

import (
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/format1"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

func TestSnapshotOmitsTheLeasesOfGateways(t *testing.T) {
	const ofClient, ofGateway, ofGatewayWithKey = 1, 2, 3
	lease := row.Lease{TTL: 15}
	rows := []engine.Row{{Key: row.AttachmentKey(ofGatewayWithKey, []byte("k")), Value: []byte{1}, Stamp: 1}}
	for _, id := range []int64{ofClient, ofGateway, ofGatewayWithKey} {
		rows = append(rows, engine.Row{Key: row.LeaseKey(id), Value: lease.Encode(), Stamp: 1})
	}
	for _, gateway := range []*logpb.Gateway{{Name: "a", Lease: ofGateway}, {Name: "b", Lease: ofGatewayWithKey}} {
		value, err := proto.Marshal(gateway)
		if err != nil {
			t.Fatal(err)
		}
		rows = append(rows, engine.Row{Key: row.GatewayKey(gateway.Name), Value: value, Stamp: 1})
	}
	e := memory.New()
	if err := e.Write(rows); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "snapshot.db")
	if err := Write(path, Source{Rows: format1.Store{Engine: e}, At: 1, Meta: row.Meta{Revision: 1, Compact: -1}}); err != nil {
		t.Fatal(err)
	}

	f, err := Open(path, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var got []int64
	err = f.each(bucketLease, func(_, value []byte) error {
		l, err := parseLease(value)
		got = append(got, l.ID)
		return err
	})
	if want := []int64{ofClient, ofGatewayWithKey}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the snapshot has the leases %v (%v), want %v", got, err, want)
	}
}
