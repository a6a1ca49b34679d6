package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Rows walks the rows that make up the state at a stamp.
type Rows struct {
	engine engine.Reader
	at     engine.Stamp
	// floor is the stamp of the compact revision: below it only the newest
	// version of a key is part of the state.
	floor engine.Stamp

	parts []part // not walked yet
	it    engine.Iterator
	now   part
	row   engine.Row
	err   error
	// settled: the newest version at or below the floor of row's key was met.
	settled bool
	owners  *mvcc.Owners

	// keys counts the existing keys. It must reach wantKeys, unless that is negative.
	keys, wantKeys int64
}

// part is a range of rows of which either all versions that can be read matter
// or the newest one only.
type part struct {
	lower, upper []byte
	versions     bool
}

// NewRows returns the walk over the state at a stamp, whose compact revision is
// given with its stamp. The caller closes it.
func NewRows(e engine.Reader, at, floor engine.Stamp, compact int64) *Rows {
	return &Rows{engine: e, at: at, floor: floor, owners: mvcc.NewOwners(e, at), wantKeys: -1, parts: []part{
		{nil, []byte{row.PrefixHistory}, false},
		{row.HistoryKey(max(compact, 0)), []byte{row.PrefixHistory + 1}, false},
		{[]byte{row.PrefixHistory + 1}, []byte{row.PrefixKey}, false},
		{[]byte{row.PrefixKey}, []byte{row.PrefixKey + 1}, true},
		{[]byte{row.PrefixKey + 1}, nil, false},
	}}
}

// ExpectKeys makes the walk end with engine.ErrCorrupt unless it finds n existing keys.
func (r *Rows) ExpectKeys(n int64) { r.wantKeys = n }

// SkipTo moves to the row that was taken last of an earlier walk over the same
// state; false if there is none.
func (r *Rows) SkipTo(key []byte, stamp engine.Stamp) bool {
	for r.parts[0].upper != nil && bytes.Compare(r.parts[0].upper, key) <= 0 {
		r.parts = r.parts[1:]
	}
	r.parts[0].lower, r.wantKeys = key, -1
	for r.Next() && bytes.Equal(r.row.Key, key) {
		if r.row.Stamp == stamp {
			return true
		}
	}
	return false
}

// Next moves to the next row.
func (r *Rows) Next() bool {
	for r.err == nil {
		if r.it == nil {
			if len(r.parts) == 0 {
				if r.wantKeys >= 0 && r.keys != r.wantKeys {
					r.err = fmt.Errorf("%w: the store holds %d keys instead of %d", engine.ErrCorrupt, r.keys, r.wantKeys)
				}
				return false
			}
			r.now, r.parts = r.parts[0], r.parts[1:]
			r.it = r.engine.Iterate(engine.IterOptions{Lower: r.now.lower, Upper: r.now.upper, At: r.at, AllVersions: r.now.versions})
		}
		for r.err == nil && r.it.Next() {
			if r.take(r.it.Row()) {
				return true
			}
		}
		r.err = errors.Join(r.err, r.it.Err())
		r.it.Close()
		r.it = nil
	}
	return false
}

// take tells whether a row is part of the state.
func (r *Rows) take(next engine.Row) bool {
	if !bytes.Equal(next.Key, r.row.Key) {
		r.settled = false
		if next.Key[0] == row.PrefixKey && len(next.Value) > 0 {
			r.keys++
		}
	}
	r.row = next
	gone := len(next.Value) == 0
	switch {
	case !gone && next.Key[0] == row.PrefixAttachment:
		var alive bool
		alive, r.err = r.owners.Alive(next)
		return alive
	case !r.now.versions:
		return !gone
	case next.Stamp > r.floor:
		return true
	case r.settled:
		return false
	default:
		r.settled = true
		return !gone || next.Stamp == r.floor && r.floor > 0
	}
}

// Row is the current one.
func (r *Rows) Row() engine.Row { return r.row }

// Err is what stopped the walk, nil at its end.
func (r *Rows) Err() error { return r.err }

// Close frees what the walk holds.
func (r *Rows) Close() {
	r.owners.Close()
	if r.it != nil {
		r.it.Close()
		r.it = nil
	}
}

// Sum continues the checksum of an export with a chunk: its rows, the state that they
// are of, and whether they end it.
func Sum(crc uint32, c *storepb.ExportChunk) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	var head [40]byte
	for i, v := range []uint64{c.At.GetEpoch(), c.At.GetIndex(), c.At.GetTerm(), c.Stamp} {
		binary.BigEndian.PutUint64(head[8*i:], v)
	}
	if c.Last {
		head[32] = 1
	}
	crc = crc32.Update(crc, table, head[:])
	for _, r := range c.Rows {
		binary.BigEndian.PutUint64(head[:], r.Stamp)
		binary.BigEndian.PutUint32(head[8:], uint32(len(r.Key)))
		binary.BigEndian.PutUint32(head[12:], uint32(len(r.Value)))
		crc = crc32.Update(crc, table, head[:16])
		crc = crc32.Update(crc, table, r.Key)
		crc = crc32.Update(crc, table, r.Value)
	}
	return crc
}
