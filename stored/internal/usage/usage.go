// Package usage counts the keys and bytes of a store by prefix. It makes one pass over the index, reads no values,
// and needs no more memory for more keys.
package usage

import (
	"bytes"
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// These limits keep a report below gRPC's default limit of 4 MiB.
const (
	// nameBytesMax must not exceed the part of a long key that the index holds.
	nameBytesMax = 1024
	depthMax     = 32
	limitDefault = 10
	limitMax     = 500
	// deepPrefixesMax limits the prefixes below the first level.
	deepPrefixesMax = 2000
)

// stepVersions is the number of versions after which Count lets other work run.
const stepVersions = 4096

// Check returns an error if a request exceeds a limit.
func Check(r *gatewaypb.UsageRequest) error {
	if len(r.GetPrefix()) > nameBytesMax || r.GetDepth() > depthMax || r.GetLimit() > limitMax {
		return status.Errorf(codes.OutOfRange, "quartet: a usage report allows at most a prefix of %d bytes, a depth of %d and a limit of %d",
			nameBytesMax, depthMax, limitMax)
	}
	return nil
}

// Count returns the usage at a view. The caller must check the request, and must keep later compactions from purging.
func Count(ctx context.Context, state *mvcc.State, view *mvcc.View, r *gatewaypb.UsageRequest) (*gatewaypb.UsageReport, error) {
	floor, err := state.StampOf(view.Compact)
	if err != nil {
		return nil, err
	}
	t := newTree(r.GetPrefix(), int(cmp.Or(r.GetDepth(), 1)), int(cmp.Or(r.GetLimit(), limitDefault)))
	var key gatewaypb.Space
	var newer engine.Stamp // of the previous version
	walked, lower := 0, row.Key(r.GetPrefix())
	err = state.Rows.Versions(lower, prefixEnd(lower), view.Stamp, func(rowKey []byte, stamp engine.Stamp, size int64) error {
		name := rowKey[1:]
		newest := !bytes.Equal(name, key.Name)
		if newest {
			t.add(&key)
			key = gatewaypb.Space{Name: name}
		}
		switch {
		case newest && size > 0:
			key.Keys, key.LiveBytes, key.Versions = 1, size, 1
		case stamp > floor || size > 0 && newer > floor: // other versions are compacted, and only wait for their purge
			key.HistoryBytes += cmp.Or(size, int64(min(len(name), nameBytesMax)))
			key.Versions++
		}
		newer = stamp
		if walked++; walked%stepVersions != 0 {
			return nil
		}
		clock.Rest()
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	t.add(&key)
	report := t.finish()
	report.Revision, report.CompactRevision = view.Revision, max(view.Compact, 0)
	return report, nil
}

// prefixEnd returns the first row key after those with a prefix. The first byte of a row key is never 0xff.
func prefixEnd(prefix []byte) []byte {
	end := bytes.Clone(prefix)
	for end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	return end
}
