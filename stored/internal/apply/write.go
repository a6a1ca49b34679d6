package apply

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// eventOverheadBytes is what an event costs in memory beside its bytes.
	eventOverheadBytes = 160
	// changeOverheadBytes is what a change and its event cost in memory beside their key-values.
	changeOverheadBytes = 512
	// heldBytesMax limits the memory for the changes and events of one call of Apply. Beyond it, deletes become
	// sweeps and the call returns no events. No result depends on this limit.
	heldBytesMax = 16 << 20
)

// write gathers the changes of one command. They are written together, or not
// at all.
type write struct {
	changes []change
	// bytes is the memory of the changes' previous versions and of their events.
	bytes int
	// sweeps counts the changes that are sweeps.
	sweeps int
	// recreated is true if the command has deleted a stored key and put it again.
	recreated bool
	// kept is true if a response refers to changes, so that the next command must not reuse them.
	kept bool
	// index finds the changes of long commands by key.
	index map[string]int
	// overlay serves the reads that follow changes. It is reset for the commit of sweeps, which repeats these reads.
	overlay overlay
	learned []keyspace.Item
	// learnedBytes is the memory of learned.
	learnedBytes int64
	digest       xxhash.Digest
}

// change is the put or the delete of one key, or a sweep. The item of a delete has Version 0. prev is the version
// before the command. It may not exist even for a delete, if the command has created the key.
type change struct {
	key        []byte
	item, prev keyspace.Item
	encoded    []byte // the item's, or what a delete's event carries
	// prevBytes is the encoded size of prev, whose value is dropped if no event needs it.
	prevBytes int
	sweep     *sweep // if set, the other fields are empty
	// replacedBy is the index of the next change of the same key, or 0. A revision has only the last change of each
	// key. The earlier changes stay in the list for the ranges between them.
	replacedBy int
	// following is set in the first change of a range delete. It is the number of the delete's other changes.
	following int
}

// puts reports whether the change is a put that no later change has replaced.
func (c *change) puts() bool { return c.item.Exists() && c.replacedBy == 0 }

// follow gives a change the previous version of the change that it replaces.
func (c *change) follow(replaced *change) { c.prev, c.prevBytes = replaced.prev, replaced.prevBytes }

// storedSize returns the encoded size of an item with its value, also if that is omitted.
func storedSize(it *keyspace.Item) int {
	if it.ValueOmitted {
		return kv.Size(it) + 1 + protowire.SizeBytes(int(it.OmittedBytes))
	}
	return kv.Size(it)
}

// heldBytes is the memory that the change of an existing key takes until its event is published.
func heldBytes(prev *keyspace.Item) int { return 2*storedSize(prev) + changeOverheadBytes }

// room returns the memory that is left for further changes of the command. It is negative beyond the limit.
func (m *Machine) room() int { return m.heldMax - m.effects.Bytes - m.write.bytes }

// indexAbove is how many changes are looked through one by one.
const indexAbove = 8

// begin discards the changes of the previous command, and their indexes.
func (w *write) begin() {
	if w.kept || cap(w.changes) > scratchMax {
		w.changes = nil
	} else {
		clear(w.changes)
		w.changes = w.changes[:0]
	}
	w.kept, w.recreated = false, false
	w.bytes, w.sweeps = 0, 0
	w.index = nil
	if w.overlay.hidden.ends.Len() > 0 {
		w.overlay = overlay{}
	}
}

// find returns the index of the last change of a key. It ignores sweeps.
func (w *write) find(key []byte) (int, bool) {
	if len(w.changes) > indexAbove {
		if w.index == nil {
			w.index = make(map[string]int, 2*len(w.changes))
			for i := range w.changes {
				w.index[string(w.changes[i].key)] = i
			}
		}
		i, ok := w.index[string(key)]
		return i, ok
	}
	for i := len(w.changes) - 1; i >= 0; i-- {
		if string(w.changes[i].key) == string(key) {
			return i, true
		}
	}
	return 0, false
}

func (w *write) add(c change) {
	w.changes = append(w.changes, c)
	if w.index != nil {
		w.index[string(c.key)] = len(w.changes) - 1
	}
}

// put adds the put of a key, whose bytes need not outlive the command. It keeps the previous value only
// if withEvent is true.
func (w *write) put(key, value []byte, lease, revision int64, prev keyspace.Item, withEvent bool) {
	it := keyspace.Item{Key: key, Value: value, Create: revision, Mod: revision, Version: 1, Lease: lease}
	if prev.Exists() {
		it.Create, it.Version = prev.Create, prev.Version+1
		w.bytes += heldBytes(&prev)
	}
	encoded := kv.Encode(&it)
	// The item lives in the encoded form from here on.
	own, err := kv.Parse(encoded)
	invariant.Check(err == nil, "encoded key-value does not parse: %v", err)
	c := change{key: own.Key, item: own, prev: prev, encoded: encoded, prevBytes: storedSize(&prev)}
	if !withEvent {
		c.prev.Key, c.prev.Value = nil, nil
	}
	w.add(c)
}

// delete adds the delete of a key that exists.
func (w *write) delete(prev *keyspace.Item, revision int64) {
	w.bytes += heldBytes(prev)
	w.add(deletion(prev, revision))
}

func deletion(prev *keyspace.Item, revision int64) change {
	return change{key: prev.Key, prev: *prev, encoded: kv.EncodeDelete(prev.Key, revision), prevBytes: storedSize(prev)}
}

// commit makes the gathered changes a revision, and builds its events unless they are omitted or the machine is quiet. It
// leaves a failure in m.failed, which Apply returns.
func (m *Machine) commit() {
	changes := m.write.changes
	if len(changes) == 0 {
		return
	}
	m.meta.Revision++
	m.effects.RevisionCount++
	// A gateway's cache needs the previous version of a recreated key, but watchers must not get it with an event
	// that creates the key. Without the events, the cache drops the key and the watchers read the history.
	if m.write.sweeps > 0 || m.write.recreated || m.room() < 0 {
		m.omitEvents()
	}
	// The rows come first, because a reader of the keyspace may turn to the rows of its revision.
	if m.write.sweeps > 0 {
		m.failed = cmp.Or(m.failed, m.commitSweeps(changes))
	} else {
		changes = lastChanges(changes)
		m.toRows(changes)
		m.toKeyspace(changes)
	}
	if m.effects.Omitted != nil {
		m.effects.Bytes += m.write.bytes // responses and the write buffer still hold a part of it
	} else if m.toEvents(changes); m.effects.Bytes > m.heldMax { // room does not count new values
		m.omitEvents()
	}
}

// lastChanges returns the changes that no later change has replaced. It does not modify its argument.
func lastChanges(changes []change) []change {
	for i := range changes {
		if changes[i].replacedBy != 0 {
			return slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.replacedBy != 0 })
		}
	}
	return changes
}

// omitEvents replaces the events of this call of Apply by a summary of their keys. toRow adds the later keys.
func (m *Machine) omitEvents() {
	e := m.effects
	if e.Omitted != nil {
		return
	}
	e.Omitted = bus.NewSummarizer()
	for _, r := range e.Revisions {
		for _, event := range r.Events {
			e.Omitted.Add(event.Key)
		}
	}
	for _, key := range e.quietKeys {
		e.Omitted.Add(key)
	}
	e.Revisions = nil
	e.quietKeys = nil
}

// toKeyspace makes the changes visible to readers, all at once.
func (m *Machine) toKeyspace(changes []change) {
	w := m.state.Keyspace.Begin()
	for i := range changes {
		c := &changes[i]
		m.setKey(w, c.key, &c.item, c.prev.Exists())
	}
	w.Commit(m.meta.Revision)
}

// setKey gives a key its new version in the keyspace. The keyspace counts keys by their creations and deletes, so it
// gets the delete of a recreated key, and no delete of a key that did not exist before the command.
func (m *Machine) setKey(w *keyspace.Writer, key []byte, it *keyspace.Item, existed bool) {
	if existed && it.Version <= 1 {
		w.Delete(key, m.meta.Revision)
	}
	if it.Exists() {
		w.Put(*it)
	}
}

// toRows writes the rows of changes without a sweep, and then the revision's history.
func (m *Machine) toRows(changes []change) {
	d := m.digest()
	for i := range changes {
		m.toRow(&changes[i], d)
	}
	m.meta.Hash = d.Sum64()
	m.toHistory(func(yield func(row.Change) bool) {
		for i := range changes {
			if !yield(row.Change{Key: changes[i].key, Delete: !changes[i].item.Exists()}) {
				return
			}
		}
	})
}

// toRow writes one key and its attachments, and adds the change to the totals and to the revision's hash.
func (m *Machine) toRow(c *change, d *xxhash.Digest) {
	value := c.encoded
	if !c.item.Exists() {
		value = nil
	}
	m.appendRow(row.Key(c.key), value)
	m.lastRead = keyspace.Item{}
	m.toAttachments(c)
	m.count(c)
	d.Write(c.encoded)
	if m.effects.Omitted != nil {
		m.effects.Omitted.Add(c.key)
	}
}

// digest continues the chained hash.
func (m *Machine) digest(and ...uint64) *xxhash.Digest {
	d := &m.write.digest
	d.Reset()
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], m.meta.Hash)
	d.Write(b[:])
	for _, n := range and {
		binary.LittleEndian.PutUint64(b[:], n)
		d.Write(b[:])
	}
	return d
}

// chain adds a command's effects on sessions, leases, users and alarms to the hash. Stores that differ in these are
// then detected at the next revision.
func (m *Machine) chain(session, seq uint64, k *kind) {
	d := m.digest(session, seq)
	for _, r := range m.chained {
		if r.Key[0] == row.PrefixLease {
			r.Value = row.LeaseHashed(r.Value)
		}
		d.Write(r.Key)
		d.Write(r.Value)
	}
	clear(m.chained)
	if m.chained = m.chained[:0]; cap(m.chained) > scratchMax {
		m.chained = nil
	}
	if !k.keysOnly {
		d.Write(m.meta.Encode())
	}
	m.meta.Hash = d.Sum64()
}

// toHistory writes the history rows of the revision. They contain its final hash and totals.
func (m *Machine) toHistory(changes iter.Seq[row.Change]) {
	h := row.History{Stamp: uint64(m.pos.Stamp), Hash: m.meta.Hash, Live: m.meta.LiveBytes, Written: m.meta.Written}
	for key, value := range h.RowsOf(m.meta.Revision, changes) {
		m.appendRow(key, value)
	}
}

func (m *Machine) toAttachments(c *change) {
	if c.prev.Lease == c.item.Lease {
		return
	}
	if c.prev.Lease != 0 {
		m.appendRow(row.AttachmentKey(c.prev.Lease, c.key), nil)
	}
	if c.item.Lease == 0 {
		return
	}
	m.appendRow(row.AttachmentKey(c.item.Lease, c.key), row.Present())
	m.knownAttachment(c.item.Lease, c.key)
}

func (m *Machine) count(c *change) {
	m.meta.Written += int64(len(c.encoded))
	if c.item.Exists() {
		m.meta.Keys++
		m.meta.LiveBytes += int64(len(c.encoded))
		m.effects.Puts++
		m.state.Grown.Store(true)
	} else {
		m.effects.Deletes++
	}
	if c.prev.Exists() {
		m.meta.Keys--
		m.meta.LiveBytes -= int64(c.prevBytes)
	}
}

// toEvents counts the size of the changes' events, and encodes them once for all watchers. A quiet machine keeps only their
// keys, for omitEvents.
func (m *Machine) toEvents(changes []change) {
	for i := range changes {
		c := &changes[i]
		m.effects.Bytes += len(c.key) + len(c.encoded) + eventOverheadBytes
		if c.prev.Exists() {
			m.effects.Bytes += c.prevBytes
		}
		if m.Quiet {
			m.effects.quietKeys = append(m.effects.quietKeys, c.key)
		}
	}
	if m.Quiet {
		return
	}
	r, events := newRevision(len(changes))
	r.Revision = m.meta.Revision
	for i := range changes {
		c, e := &changes[i], &events[i]
		e.Key, e.Kv, e.Delete = c.key, c.encoded, !c.item.Exists()
		if c.prev.Exists() {
			e.PrevKv = kv.Encode(&c.prev)
		}
		r.Events[i] = e
	}
	m.effects.Revisions = append(m.effects.Revisions, r)
}

// newRevision returns a revision with room for n events. Most revisions have one event, and take
// one allocation.
func newRevision(n int) (*buspb.Revision, []buspb.Event) {
	if n > 1 {
		return &buspb.Revision{Events: make([]*buspb.Event, n)}, make([]buspb.Event, n)
	}
	single := &struct {
		revision buspb.Revision
		pointers [1]*buspb.Event
		events   [1]buspb.Event
	}{}
	single.revision.Events = single.pointers[:]
	return &single.revision, single.events[:]
}
