package apply

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// scratchMax limits the elements of the scratch slices that are kept from one command for the next.
const scratchMax = 1 << 14

// Machine is the state machine of one store.
type Machine struct {
	// Observe, if set, receives the time that each command took to apply. It must not affect the state.
	Observe func(kind logpb.Command_Kind, success bool, took time.Duration)
	// Quiet makes Apply build no events, and read only the previous values that a request needs. It changes no result
	// except Effects.Revisions, and may change between two calls of Apply.
	Quiet bool

	state *mvcc.State
	// history is that of the followed log. savedHistory is the last one written to a row.
	history, savedHistory logid.History
	// origin is that of the store, and logOrigin that of the followed log. savedOrigin is the last row that this machine wrote.
	origin, logOrigin logid.Origin
	savedOrigin       row.Origin
	// followed describes the log, and lineage its applied entries. savedLineage is the last one written to a row.
	followed, lineage, savedLineage logid.Lineage

	pos       engine.Position // of the command being applied, or the last one
	term      logid.Term      // highest known
	meta      row.Meta
	sessions  *sessions
	leases    map[int64]leaseRecord
	leasesMax int // leasesKnownMax, but for tests
	recalled  recalled
	lastRead  keyspace.Item // see readStored
	heldMax   int           // heldBytesMax, but for tests

	// sealed is the stamp of the last meta row. changedSessions are those whose rows are older.
	sealed          engine.Stamp
	changedSessions map[uint64]struct{}
	// failed is the first error of the row store.
	failed  error
	effects *Effects

	// Scratch, reused from command to command.
	payload payload
	put     putRequest
	expire  expireRequest
	write   write
	expired []keyspace.Item
	chained []engine.Row          // the rows of this command that chain has to hash
	changes []storepb.LeaseChange // not handed out yet
}

// Effects are what entries did that others want to know.
type Effects struct {
	Prev, At     logid.ID
	PrevRevision int64
	Revisions    []*buspb.Revision
	// Omitted has the changed keys if the events were too large to keep, and is nil otherwise. Revisions is empty
	// then, and gateways read the history.
	Omitted *bus.Summarizer
	// RevisionCount, Puts and Deletes count the revisions and their events, also omitted ones.
	RevisionCount, Puts, Deletes int
	// Txns counts transactions that ran more than one operation, as etcd does; Ranges those
	// operations of any transaction that read.
	Txns, Ranges int
	// Bytes is about what the events take, or would take without Machine.Quiet, unless they are omitted.
	Bytes int
	// Outcomes are valid until the next call of Apply.
	Outcomes []outcome.Effect
	Leases   []*storepb.LeaseChange
	// Claimed: the lessor's claim changed.
	Claimed bool
	// Traces are the marks of requests that are followed.
	Traces [][]byte

	// quietKeys has the keys of the events that a quiet machine has not built.
	quietKeys [][]byte
}

// Load returns the machine at the last checkpoint of the state's rows.
// The keyspace is not filled here.
func Load(state *mvcc.State, view mvcc.View) (*Machine, error) {
	m := &Machine{
		state:        state,
		history:      view.History,
		savedHistory: view.History,
		origin:       view.Origin,
		lineage:      view.Lineage,
		savedLineage: view.Lineage,
		pos:          view.Position,
		term:         view.Term,
		meta:         view.Meta,
		sessions:     newSessions(),
		leases:       make(map[int64]leaseRecord),
		leasesMax:    leasesKnownMax,
		heldMax:      heldBytesMax,
		recalled:     recalled{from: row.LeaseKey(0)},

		sealed:          view.Stamp,
		changedSessions: make(map[uint64]struct{}),
	}
	it := state.Rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixSession}, Upper: []byte{row.PrefixSession + 1}, At: m.pos.Stamp})
	defer it.Close()
	for it.Next() {
		r := it.Row()
		if len(r.Value) == 0 {
			continue
		}
		s, err := row.DecodeSession(r.Value)
		if err != nil {
			return nil, fmt.Errorf("%w: session %d: %w", engine.ErrCorrupt, row.Number(r.Key), err)
		}
		m.sessions.add(row.Number(r.Key), s)
	}
	if err := it.Err(); err != nil {
		return nil, err
	}
	return m, errors.Join(m.loadAuth(), m.loadGateways())
}

// Sessions are those that are open, for the outcome hub of a store that starts.
func (m *Machine) Sessions() []outcome.Effect { return m.sessions.effects() }

// Apply applies one response of Deliver. An error is fatal: the store and the
// log do not fit together, or the rows cannot be read or written.
func (m *Machine) Apply(r *consensuspb.DeliverResponse) (*Effects, error) {
	// A store with data never returns to an earlier epoch.
	if m.pos.Log.Epoch != 0 && logid.Epoch(r.Epoch) < m.history.Epoch {
		return nil, fmt.Errorf("%w: the log has epoch %d, but the store has epoch %d", errs.ErrLogMismatch, r.Epoch, m.history.Epoch)
	}
	if m.meta.ClusterID != 0 && r.ClusterId != m.meta.ClusterID {
		return nil, fmt.Errorf("%w: the log belongs to cluster %x, but the store belongs to cluster %x", errs.ErrLogMismatch, r.ClusterId, m.meta.ClusterID)
	}
	if h := (logid.History{Epoch: logid.Epoch(r.Epoch), ID: r.History}); h.Epoch != m.history.Epoch || m.history.ID == 0 {
		m.history = h
	} else if h.Differs(m.history) {
		return nil, fmt.Errorf("%w: the log has history %s, but the store has history %s", errs.ErrLogMismatch, h, m.history)
	}
	m.meta.ClusterID, m.term = r.ClusterId, max(m.term, logid.Term(r.Term))
	m.effects = &Effects{Prev: m.pos.Log, PrevRevision: m.meta.Revision, Outcomes: m.reuseOutcomes()}
	for _, e := range r.Entries {
		if logid.Index(e.Index) != m.pos.Log.Index+1 {
			return nil, fmt.Errorf("%w: received index %d after index %d", errs.ErrLogMismatch, e.Index, m.pos.Log.Index)
		}
		m.pos.Log = logid.ID{Epoch: m.history.Epoch, Index: logid.Index(e.Index), Term: logid.Term(e.Term)}
		m.term = max(m.term, m.pos.Log.Term)
		m.meta.Term = max(m.meta.Term, m.pos.Log.Term)
		if err := cmp.Or(m.applyEntry(e.Payload), m.failed); err != nil {
			return nil, fmt.Errorf("apply %s: %w", m.pos.Log, err)
		}
	}
	m.followLineage(r.Lineage)
	m.followOrigin(r.Origin)
	m.effects.At = m.pos.Log
	m.write.begin() // the last command's changes must not stay in memory
	m.learn()
	m.state.Keyspace.Committed(m.meta.Revision)
	return m.effects, nil
}

// followLineage extends the lineage to the present position, if the log describes that. changed is nil unless the log's
// leaderships have changed.
func (m *Machine) followLineage(changed *logpb.Lineage) {
	if changed != nil {
		m.followed = logid.LineageFromProto(changed)
	}
	if at := m.pos.Log; at.Index != 0 && m.followed.TermAt(at.Index) == at.Term {
		m.lineage = m.followed.UpTo(at.Index)
	}
}

// followOrigin completes the store's origin with that of the log, once the store has applied an entry. consensusd has
// checked that the two do not differ. sent is nil except in the first response of a stream.
func (m *Machine) followOrigin(sent *logpb.Origin) {
	if sent != nil {
		m.logOrigin = logid.OriginFromProto(sent)
	}
	if m.pos.Log.Index != 0 {
		m.origin = m.logOrigin.Or(m.origin).Or(logid.OriginOfStore(nil, m.pos.Log))
	}
}

// reuseOutcomes returns the emptied Outcomes of the previous call of Apply.
func (m *Machine) reuseOutcomes() []outcome.Effect {
	if m.effects == nil || cap(m.effects.Outcomes) > scratchMax {
		return nil
	}
	clear(m.effects.Outcomes)
	return m.effects.Outcomes[:0]
}

// View is the state after what was applied.
func (m *Machine) View() mvcc.View {
	return mvcc.View{Position: m.pos, Meta: m.meta, Term: m.term, History: m.history, Origin: m.origin, Lineage: m.lineage}
}

// Seal writes the rows that are written once for each checkpoint, and returns the position at which
// the checkpoint must be made.
func (m *Machine) Seal() (engine.Position, error) {
	if m.pos.Stamp == m.sealed {
		return m.pos, m.failed
	}
	for id := range m.changedSessions {
		value := []byte(nil)
		if s := m.sessions.byID[id]; s != nil {
			value = s.Encode()
		}
		m.appendRow(row.SessionKey(id), value)
	}
	clear(m.changedSessions)
	if m.history.ID != 0 && m.history != m.savedHistory {
		m.appendRow(row.HistoryIDKey(), row.EncodeHistoryID(m.history))
		m.savedHistory = m.history
	}
	if origin := (row.Origin{Origin: m.origin, Written: m.pos.Log.Epoch}); origin.Epoch != 0 && origin != m.savedOrigin {
		m.appendRow(row.OriginKey(), origin.Encode())
		m.savedOrigin = origin
	}
	if !m.lineage.SameLeaderships(m.savedLineage) {
		value, _ := proto.Marshal(m.lineage.Proto()) // the message has no strings
		m.appendRow(row.LeadershipsKey(), value)
		m.savedLineage = m.lineage
	}
	end, term := m.lineage.Last()
	if term != 0 {
		m.appendRow(row.LineageEndKey(), row.EncodeLineageEnd(m.pos.Log.Epoch, end))
	}
	m.appendRow(row.MetaKey(), m.meta.Encode())
	m.sealed = m.pos.Stamp
	return m.pos, m.failed
}

// appendRow writes a row at the present stamp; an empty value is a tombstone. Apply returns a failure.
func (m *Machine) appendRow(key, value []byte) {
	if m.failed == nil {
		m.failed = m.state.Rows.Append(engine.Row{Key: key, Value: value, Stamp: m.pos.Stamp})
	}
}

// row writes a row that belongs to the chained hash: a lease, a gateway, a user or a role.
func (m *Machine) row(key, value []byte) {
	m.appendRow(key, value)
	m.chained = append(m.chained, engine.Row{Key: key, Value: value})
}

// applyEntry applies the commands of one entry that their session admits. The error is fatal.
func (m *Machine) applyEntry(b []byte) error {
	if len(b) == 0 {
		return nil // raft's own
	}
	p := &m.payload
	err := p.decode(b)
	if p.needs > uint64(version.Protocol()) {
		// To pass it by, or to take it for something else, would make another state of it.
		return fmt.Errorf("the entry needs protocol %d, but this program supports protocol %d: %w", p.needs, version.Protocol(), errs.ErrTooOld)
	}
	if err != nil || len(p.commands) == 0 {
		return nil //nolint:nilerr // the same on every store: an entry without commands
	}
	if p.session == 0 {
		m.maybeOpen(p)
		return nil
	}
	s := m.sessions.byID[p.session]
	if s != nil {
		m.effect(outcome.Effect{Kind: outcome.Acked, Session: p.session, Outcome: outcome.Outcome{Seq: min(p.acked, s.Last)}})
	}
	for i := range p.commands {
		c, seq := &p.commands[i], p.first+uint64(i)
		switch m.sessions.admit(p.session, seq, uint64(m.pos.Log.Index)) {
		case unknownSession:
			m.refuse(p.session, outcome.Outcome{Seq: seq, Error: textUnknownSession})
		case afterGap:
			m.refuse(p.session, outcome.Outcome{Seq: seq, Fate: storepb.Outcome_GAP})
		case duplicate: // the proposer gets the outcome of the first copy
		case admitted:
			err = m.applyNext(p.session, seq, kindOf(c.kind, p.needs), c)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// applyNext applies an admitted command at the next stamp, and records its outcome. The error is fatal.
func (m *Machine) applyNext(id, seq uint64, k *kind, c *command) error {
	m.pos.Stamp++
	m.changedSessions[id] = struct{}{}
	if c.trace != nil {
		m.effects.Traces = append(m.effects.Traces, c.trace)
	}
	began := time.Now()
	r, err := m.dispatch(k, c)
	if err != nil {
		return err
	}
	if m.Observe != nil {
		m.Observe(c.kind, r.refused == nil, time.Since(began))
	}
	m.chain(id, seq, k)
	o := outcome.Outcome{Seq: seq, Revision: m.meta.Revision, Index: uint64(m.pos.Log.Index), Body: r.body, Lazy: r.lazy}
	if r.refused != nil {
		o.Error = errs.Text(r.refused)
	}
	m.effect(outcome.Effect{Kind: outcome.Decided, Session: id, Outcome: o})
	if k.closesSession {
		m.sessions.remove(id)
		m.recordClosed(id)
	}
	return nil
}

// result is how a command ended: refused with etcd's error, or done with the
// body of its response, or with one that is built later.
type result struct {
	refused error
	body    []byte
	lazy    outcome.Lazy
}

func refused(err error) (result, error) { return result{refused: err}, nil }

// dispatch checks the alarms and the caller's permission, and then applies the command. The error is fatal.
func (m *Machine) dispatch(k *kind, c *command) (result, error) {
	reason := k.alarmed(m.meta.Alarms)
	if reason == nil {
		reason = m.permitted(k, c)
	}
	if reason != nil {
		return result{refused: reason}, m.failed
	}
	return k.apply(m, c.body)
}

func (m *Machine) effect(e outcome.Effect) { m.effects.Outcomes = append(m.effects.Outcomes, e) }

func (m *Machine) refuse(session uint64, o outcome.Outcome) {
	o.Revision, o.Index = m.meta.Revision, uint64(m.pos.Log.Index)
	m.effect(outcome.Effect{Kind: outcome.Refused, Session: session, Outcome: o})
}
