package row

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Prefixes of the kinds of rows. The byte after each is the end of the kind's
// range.
const (
	PrefixAttachment = 'a'
	PrefixGateway    = 'g'
	PrefixHistory    = 'h'
	PrefixKey        = 'k'
	PrefixLease      = 'l'
	PrefixMeta       = 'm'
	PrefixAuth       = 'p' // permissions: who may do what
	PrefixSession    = 's'
)

// ErrMalformed is returned for a row whose value cannot be what this package
// wrote: damage.
var ErrMalformed = errors.New("row: malformed value")

// Meta is where the state stands as a whole.
type Meta struct {
	ClusterID uint64
	Revision  int64
	// Compact is the compact revision, -1 before the first compaction.
	Compact int64
	// CompactStamp is the stamp of the command that set Compact.
	CompactStamp uint64
	// Hash is chained over all commands.
	Hash uint64
	// Claim is the index of the current lessor's claim, and ClaimMember who
	// made it; 0 is none.
	Claim       uint64
	ClaimMember uint64
	// Term is the highest raft term applied.
	Term logid.Term
	// Keys and LiveBytes count the present generation: keys, and bytes of their
	// encoded key-values.
	Keys      int64
	LiveBytes int64
	// Written is the bytes of all versions of keys that were ever written.
	Written int64
	// Alarms that are raised, in order. The slice is never changed.
	Alarms []Alarm
}

// Alarm is one that a member has raised.
type Alarm struct {
	Member uint64
	// Type is etcd's number.
	Type int32
}

// Change is one key that a revision changed.
type Change struct {
	Key    []byte
	Delete bool
}

// HistoryChangesMax and HistoryBytesMax bound the changes in one history row, and
// the bytes of their keys but for the last; a revision that changed more has
// further rows.
const (
	HistoryChangesMax = 4096
	HistoryBytesMax   = 1 << 20
)

// History is what a revision's row tells.
type History struct {
	Stamp uint64
	Hash  uint64
	// Live and Written are the Meta's LiveBytes and Written at the revision. What
	// keys take when all before it is compacted is Written now - Written + Live.
	Live, Written int64
	Changes       []Change
}

// Lease is a lease's record.
type Lease struct {
	// GrantIndex is the index of the entry that granted it.
	GrantIndex uint64
	// TTL and Remaining are seconds; Remaining is 0 when the full TTL holds.
	TTL, Remaining int64
	// GrantStamp is the stamp of the command that granted it; 0 for one of a snapshot, or of a
	// build that wrote tombstones for all attachments.
	GrantStamp uint64
}

// Owns tells whether an attachment to the lease's id, written at a stamp, is to this lease and
// not to one that had the id before.
func (l *Lease) Owns(attached uint64) bool { return attached >= l.GrantStamp }

// Session is an open session's record.
type Session struct {
	Nonce []byte
	Owner string
	// Last is the sequence number applied last.
	Last uint64
	// Active is the index of the entry that was applied last.
	Active uint64
}

// HistoryIDKey is the key of the row that holds the history ID. It is not part of the meta row,
// because the encoding of the meta row is part of the chained hash, and so must not change.
func HistoryIDKey() []byte { return []byte{PrefixMeta, 'h'} }

// Compaction is the latest compaction that a store has recorded. Release 0.1.0 compacts without
// recording it, so Revision may be below the compact revision.
type Compaction struct {
	// Revision is the compact revision after the compaction, and Previous the one before it.
	Revision, Previous int64
}

// CompactionKey is the key of the Compaction row. See HistoryIDKey for why it is a separate row.
func CompactionKey() []byte { return []byte{PrefixMeta, 'c'} }

// Encode returns the value of the row.
func (c Compaction) Encode() []byte {
	return binary.AppendVarint(binary.AppendVarint(nil, c.Revision), c.Previous)
}

// DecodeCompaction reads the value of the Compaction row.
func DecodeCompaction(b []byte) (Compaction, error) {
	r := reader{b: b}
	c := Compaction{Revision: r.varint(), Previous: r.varint()}
	return c, r.end("compaction")
}

// EncodeHistoryID returns the value of the history ID row.
func EncodeHistoryID(h logid.History) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(h.Epoch)), h.ID)
}

// DecodeHistoryID reads the value of the history ID row.
func DecodeHistoryID(b []byte) (logid.History, error) {
	r := reader{b: b}
	h := logid.History{Epoch: logid.Epoch(r.uvarint()), ID: r.uvarint()}
	return h, r.end("history ID")
}

// LeadershipsKey is the key of the row that holds a logpb.Lineage. It is written when the leaderships change.
// See HistoryIDKey for why it is a separate row. Release 0.4.0 has a further row with the suffix 'f'.
func LeadershipsKey() []byte { return []byte{PrefixMeta, 'l'} }

// LineageEndKey is the key of the row that says where the lineage ends. Releases up to 0.4.0 update neither row, so the
// lineage may end before the store's position.
func LineageEndKey() []byte { return []byte{PrefixMeta, 'e'} }

// EncodeLineageEnd returns the value of the row at LineageEndKey.
func EncodeLineageEnd(epoch logid.Epoch, index logid.Index) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(epoch)), uint64(index))
}

// DecodeLineageEnd reads the value of the row at LineageEndKey.
func DecodeLineageEnd(b []byte) (logid.Epoch, logid.Index, error) {
	r := reader{b: b}
	epoch, index := logid.Epoch(r.uvarint()), logid.Index(r.uvarint())
	return epoch, index, r.end("end of the lineage")
}

// OriginKey is the key of the row that holds the store's logid.Origin. See HistoryIDKey for why it is a separate row.
func OriginKey() []byte { return []byte{PrefixMeta, 'o'} }

// Origin is the value of the row at OriginKey.
type Origin struct {
	logid.Origin
	// Written is the store's epoch when it wrote the row. Releases up to 0.5.0 enter a later epoch without checking the
	// origin, so the row is valid only in this epoch.
	Written logid.Epoch
}

// Encode returns the value of the row.
func (o Origin) Encode() []byte {
	b := binary.AppendUvarint(nil, uint64(o.Written))
	b = binary.AppendUvarint(b, uint64(o.Epoch))
	return binary.AppendUvarint(b, o.Seed)
}

// DecodeOrigin reads the value of the row at OriginKey.
func DecodeOrigin(b []byte) (Origin, error) {
	r := reader{b: b}
	o := Origin{Written: logid.Epoch(r.uvarint())}
	o.Origin = logid.Origin{Epoch: logid.Epoch(r.uvarint()), Seed: r.uvarint()}
	return o, r.end("origin")
}

// MetaKey is the key of the only meta row.
func MetaKey() []byte { return []byte{PrefixMeta} }

// Key is the row of a user's key.
func Key(key []byte) []byte { return append(append(make([]byte, 0, 1+len(key)), PrefixKey), key...) }

// HistoryKey is the row of a revision.
func HistoryKey(revision int64) []byte { return number(PrefixHistory, uint64(revision), 0) }

// HistoryPartKey is the row of a further part of a revision's changes, from 1.
func HistoryPartKey(revision int64, part int) []byte {
	return binary.BigEndian.AppendUint32(number(PrefixHistory, uint64(revision), 4), uint32(part))
}

// IsHistoryPart tells whether a history row continues the one before it.
func IsHistoryPart(key []byte) bool { return len(key) > 1+8 }

// LeaseKey is the row of a lease's record.
func LeaseKey(lease int64) []byte { return number(PrefixLease, uint64(lease), 0) }

// SessionKey is the row of a session.
func SessionKey(session uint64) []byte { return number(PrefixSession, session, 0) }

// AttachmentKey is the row that attaches key to lease; an empty key is the
// start of the lease's attachments.
func AttachmentKey(lease int64, key []byte) []byte {
	return append(number(PrefixAttachment, uint64(lease), len(key)), key...)
}

// AttachmentEnd is the end of the lease's attachments.
func AttachmentEnd(lease int64) []byte {
	if uint64(lease) == ^uint64(0) {
		return []byte{PrefixAttachment + 1}
	}
	return number(PrefixAttachment, uint64(lease)+1, 0)
}

// GatewayKey is the row of a gateway, which holds a logpb.Gateway.
func GatewayKey(name string) []byte { return append([]byte{PrefixGateway}, name...) }

// Kinds of auth rows, the byte after the prefix.
const (
	AuthHead = 'h'
	AuthRole = 'r'
	AuthUser = 'u'
)

// AuthKey is the row of a role or a user, or the only one of AuthHead.
func AuthKey(kind byte, name string) []byte { return append([]byte{PrefixAuth, kind}, name...) }

// Number reads the number out of a history, lease, session or attachment key.
func Number(key []byte) uint64 { return binary.BigEndian.Uint64(key[1:9]) }

func number(prefix byte, n uint64, room int) []byte {
	b := make([]byte, 0, 9+room)
	return binary.BigEndian.AppendUint64(append(b, prefix), n)
}

// Present is the value of an attachment: there is nothing to say but that it
// is there.
func Present() []byte { return []byte{1} }

// Encode returns the meta row's value.
func (m *Meta) Encode() []byte {
	b := make([]byte, 0, 96)
	b = binary.AppendUvarint(b, m.ClusterID)
	b = binary.AppendVarint(b, m.Revision)
	b = binary.AppendVarint(b, m.Compact)
	b = binary.AppendUvarint(b, m.CompactStamp)
	b = binary.AppendUvarint(b, m.Hash)
	b = binary.AppendUvarint(b, m.Claim)
	b = binary.AppendUvarint(b, m.ClaimMember)
	b = binary.AppendUvarint(b, uint64(m.Term))
	b = binary.AppendVarint(b, m.Keys)
	b = binary.AppendVarint(b, m.LiveBytes)
	b = binary.AppendVarint(b, m.Written)
	for _, a := range m.Alarms {
		b = binary.AppendUvarint(b, a.Member)
		b = binary.AppendVarint(b, int64(a.Type))
	}
	return b
}

// DecodeMeta reads a meta row's value.
func DecodeMeta(b []byte) (Meta, error) {
	var m Meta
	r := reader{b: b}
	m.ClusterID = r.uvarint()
	m.Revision = r.varint()
	m.Compact = r.varint()
	m.CompactStamp = r.uvarint()
	m.Hash = r.uvarint()
	m.Claim = r.uvarint()
	m.ClaimMember = r.uvarint()
	m.Term = logid.Term(r.uvarint())
	m.Keys = r.varint()
	m.LiveBytes = r.varint()
	m.Written = r.varint()
	for r.err == nil && len(r.b) > 0 {
		m.Alarms = append(m.Alarms, Alarm{Member: r.uvarint(), Type: int32(r.varint())})
	}
	return m, r.end("meta")
}

// Kinds of changes in a history row.
const (
	changePut    = 0
	changeDelete = 1
)

// Encode returns the history row's value.
func (h *History) Encode() []byte {
	size := 4 * binary.MaxVarintLen64
	for _, c := range h.Changes {
		size += 1 + binary.MaxVarintLen32 + len(c.Key)
	}
	b := make([]byte, 0, size)
	b = binary.AppendUvarint(b, h.Stamp)
	b = binary.AppendUvarint(b, h.Hash)
	b = binary.AppendVarint(b, h.Live)
	b = binary.AppendVarint(b, h.Written)
	for _, c := range h.Changes {
		kind := byte(changePut)
		if c.Delete {
			kind = changeDelete
		}
		b = append(b, kind)
		b = appendBytes(b, c.Key)
	}
	return b
}

// Rows returns the keys and values of the rows that hold the history of a revision. There is one row
// unless the changes exceed HistoryChangesMax or HistoryBytesMax.
func (h History) Rows(revision int64) iter.Seq2[[]byte, []byte] {
	return h.RowsOf(revision, slices.Values(h.Changes))
}

// RowsOf returns the history rows of a revision like Rows, but ignores h.Changes and reads changes instead.
// It holds the changes of only one row in memory.
func (h History) RowsOf(revision int64, changes iter.Seq[Change]) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		// Each variable that the loop changes is an allocation, so they share a struct.
		next := struct {
			History
			key         []byte
			part, bytes int
		}{History: h, key: HistoryKey(revision)}
		next.Changes = nil
		for c := range changes {
			if len(next.Changes) == HistoryChangesMax || next.bytes >= HistoryBytesMax {
				if !yield(next.key, next.Encode()) {
					return
				}
				next.part++
				next.key = HistoryPartKey(revision, next.part)
				next.Changes = next.Changes[:0]
				next.bytes = 0
			}
			next.Changes = append(next.Changes, c)
			next.bytes += len(c.Key)
		}
		yield(next.key, next.Encode())
	}
}

// DecodeHistory reads a history row's value; the keys alias it.
func DecodeHistory(b []byte) (History, error) {
	var h History
	r := reader{b: b}
	h.Stamp = r.uvarint()
	h.Hash = r.uvarint()
	h.Live = r.varint()
	h.Written = r.varint()
	for r.err == nil && len(r.b) > 0 {
		kind := r.byte()
		if kind > changeDelete {
			r.err = ErrMalformed
		}
		h.Changes = append(h.Changes, Change{Key: r.bytes(), Delete: kind == changeDelete})
	}
	return h, r.end("history")
}

// Encode returns the lease row's value.
func (l *Lease) Encode() []byte {
	b := make([]byte, 0, 3*binary.MaxVarintLen64)
	b = binary.AppendUvarint(b, l.GrantIndex)
	b = binary.AppendVarint(b, l.TTL)
	b = binary.AppendVarint(b, l.Remaining)
	if l.GrantStamp == 0 {
		return b
	}
	return binary.AppendUvarint(b, l.GrantStamp)
}

// LeaseHashed is the part of a lease row's value that stores compare: all but the GrantStamp, so
// that they agree with builds that write none.
func LeaseHashed(b []byte) []byte {
	r := reader{b: b}
	for range 3 {
		r.uvarint() // as long as a signed one
	}
	return b[:len(b)-len(r.b)]
}

// DecodeLease reads a lease row's value.
func DecodeLease(b []byte) (Lease, error) {
	var l Lease
	r := reader{b: b}
	l.GrantIndex = r.uvarint()
	l.TTL = r.varint()
	l.Remaining = r.varint()
	if len(r.b) > 0 {
		l.GrantStamp = r.uvarint()
	}
	return l, r.end("lease")
}

// Encode returns the session row's value.
func (s *Session) Encode() []byte {
	b := make([]byte, 0, 64+len(s.Owner))
	b = binary.AppendUvarint(b, s.Last)
	b = binary.AppendUvarint(b, s.Active)
	b = appendBytes(b, s.Nonce)
	return appendBytes(b, []byte(s.Owner))
}

// DecodeSession reads a session row's value.
func DecodeSession(b []byte) (Session, error) {
	var s Session
	r := reader{b: b}
	s.Last = r.uvarint()
	s.Active = r.uvarint()
	s.Nonce = append([]byte(nil), r.bytes()...)
	s.Owner = string(r.bytes())
	return s, r.end("session")
}

func appendBytes(b, v []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// reader takes values off a row; after an error it returns zeroes.
type reader struct {
	b   []byte
	err error
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	return v * uint64(r.skip(n))
}

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.b)
	return v * int64(r.skip(n))
}

// skip passes n bytes, as binary.Uvarint counts them, and is 1 if it could.
func (r *reader) skip(n int) int {
	if r.err != nil || n <= 0 {
		r.err = ErrMalformed
		return 0
	}
	r.b = r.b[n:]
	return 1
}

func (r *reader) byte() byte {
	if r.err != nil || len(r.b) == 0 {
		r.err = ErrMalformed
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) bytes() []byte {
	n := r.uvarint()
	if r.err != nil || n > uint64(len(r.b)) {
		r.err = ErrMalformed
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

func (r *reader) end(kind string) error {
	if r.err == nil && len(r.b) > 0 {
		r.err = ErrMalformed
	}
	if r.err != nil {
		return fmt.Errorf("%s: %w", kind, r.err)
	}
	return nil
}
