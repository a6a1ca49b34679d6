package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

// The header of a change file holds the follow.Position after its last revision. The contents are one record for each
// revision. All numbers are signed varints, and a key or a value is preceded by its length. Times are Unix
// nanoseconds.
//
//	record:       arrival time | earliest time | count | lease changes | count | events
//	lease change: kind | TTL | count | lease IDs
//	event:        type | key | value | create revision | version | lease ID
type record struct {
	revision int64
	// The source wrote the revision after earliest, and the revision reached the writer at time.
	earliest, time time.Time
	leases         []leaseChange
	events         []*mvccpb.Event
}

type leaseKind int64

const (
	leaseGrant leaseKind = iota
	leaseRevoke
	// leaseRetain revokes all leases but the given ones. It covers the leases that ended while no writer was running.
	leaseRetain
)

type leaseChange struct {
	kind leaseKind
	ttl  int64
	ids  []int64
}

func appendRecord(b []byte, r record) []byte {
	b = appendNumbers(b, r.time.UnixNano(), r.earliest.UnixNano())
	b = binary.AppendVarint(b, int64(len(r.leases)))
	for _, change := range r.leases {
		b = appendNumbers(b, int64(change.kind), change.ttl, int64(len(change.ids)))
		b = appendNumbers(b, change.ids...)
	}
	b = binary.AppendVarint(b, int64(len(r.events)))
	for _, e := range r.events {
		b = append(appendNumbers(b, int64(e.Type), int64(len(e.Kv.Key))), e.Kv.Key...)
		b = append(appendNumbers(b, int64(len(e.Kv.Value))), e.Kv.Value...)
		b = appendNumbers(b, e.Kv.CreateRevision, e.Kv.Version, e.Kv.Lease)
	}
	return b
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// sealData returns a complete change file or auth file. auth is the dataMeta.Auth of its header.
func sealData(name string, position follow.Position, auth string, plain []byte, to Recipients) ([]byte, error) {
	var contents bytes.Buffer
	w, err := to.encrypt(&contents)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(compressor.EncodeAll(plain, nil))
	err = errors.Join(err, w.Close())
	return seal(name, to.meta(name, position, auth), contents.Bytes()), err
}

// checkChanges verifies a change file. Without identities, it does not decode encrypted contents.
func checkChanges(c changeFile, data []byte, ids Identities) (dataMeta, error) {
	_, meta, err := decodeChanges(c, data, ids)
	if errors.Is(err, ErrEncrypted) && !ids.canTry(meta) {
		return meta, nil
	}
	return meta, err
}

// decodeChanges verifies, decrypts and decodes a whole change file.
func decodeChanges(c changeFile, data []byte, ids Identities) ([]record, dataMeta, error) {
	var meta dataMeta
	contents, err := unseal(c.name(), data, &meta)
	if err != nil {
		return nil, meta, err
	}
	plain, err := ids.decrypt(c.name(), meta, bytes.NewReader(contents))
	if err != nil {
		return nil, meta, err
	}
	if contents, err = io.ReadAll(plain); err == nil {
		contents, err = decompressor.DecodeAll(contents, nil)
	}
	if err != nil {
		return nil, meta, corrupt(c.name(), err)
	}
	d := decoder{rest: contents}
	var records []record
	for len(d.rest) > 0 {
		records = append(records, d.record(c.first+int64(len(records))))
	}
	if d.failed || int64(len(records)) != c.last-c.first+1 || meta.Revision != c.last {
		return nil, meta, corrupt(c.name(), "it does not hold the revisions that its name gives")
	}
	return records, meta, nil
}

// decoder returns zero values after the first malformed field.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) record(revision int64) record {
	r := record{revision: revision, time: time.Unix(0, d.number()), earliest: time.Unix(0, d.number())}
	for range d.count() {
		change := leaseChange{kind: leaseKind(d.number()), ttl: d.number(), ids: make([]int64, d.count())}
		for i := range change.ids {
			change.ids[i] = d.number()
		}
		r.leases = append(r.leases, change)
	}
	for range d.count() {
		r.events = append(r.events, &mvccpb.Event{Type: mvccpb.Event_EventType(d.number()), Kv: &mvccpb.KeyValue{
			Key: d.bytes(), Value: d.bytes(), CreateRevision: d.number(), Version: d.number(), Lease: d.number(), ModRevision: revision,
		}})
	}
	return r
}

func (d *decoder) number() int64 {
	n, size := binary.Varint(d.rest)
	if size <= 0 {
		*d = decoder{failed: true}
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// count reads the number of items that follow. Every item takes at least one byte.
func (d *decoder) count() int {
	n := d.number()
	if n < 0 || n > int64(len(d.rest)) {
		*d = decoder{failed: true}
		return 0
	}
	return int(n)
}

func (d *decoder) bytes() []byte {
	n := d.count()
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}
