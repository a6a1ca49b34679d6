// Package applytest applies commands to a row store, for tests of the packages that read its state.
package applytest

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Store is a state machine and its state. Its keyspace is not filled.
type Store struct {
	*mvcc.State

	t            testing.TB
	machine      *apply.Machine
	session, seq uint64
}

// Load returns the Store at the last checkpoint of rows.
func Load(t testing.TB, rows *rowstore.Store) *Store {
	t.Helper()
	return LoadWith(t, rows, keyspace.Config{ValueCacheBytes: 1 << 20})
}

// LoadWith is Load with other sizes of the keyspace.
func LoadWith(t testing.TB, rows *rowstore.Store, sizes keyspace.Config) *Store {
	t.Helper()
	view, err := mvcc.LoadView(rows)
	if err != nil {
		t.Fatal(err)
	}
	ks := keyspace.New(sizes)
	ks.Begin().Commit(view.Revision)
	s := &Store{State: mvcc.New(ks, rows, view), t: t}
	if s.machine, err = apply.Load(s.State, view); err != nil {
		t.Fatal(err)
	}
	return s
}

// OpenSession opens a session for the following commands, and returns its ID.
func (s *Store) OpenSession() uint64 {
	s.t.Helper()
	s.session, s.seq = uint64(s.View().Log.Index)+1, 0
	open := &logpb.SessionOpen{Nonce: []byte(s.View().Log.String())}
	s.applyEntry(&logpb.Batch{Commands: []*logpb.Command{storetest.Command(logpb.Command_SESSION_OPEN, open)}})
	return s.session
}

// Apply applies commands as one entry, and fails the test if one is refused. It opens a session if
// the Store has none.
func (s *Store) Apply(commands ...*logpb.Command) *apply.Effects {
	s.t.Helper()
	if s.session == 0 {
		s.OpenSession()
	}
	batch := &logpb.Batch{Session: s.session, FirstSeq: s.seq + 1, Acked: s.seq, Commands: commands}
	s.seq += uint64(len(commands))
	return s.applyEntry(batch)
}

func (s *Store) applyEntry(batch *logpb.Batch) *apply.Effects {
	s.t.Helper()
	payload, err := proto.Marshal(batch)
	if err != nil {
		s.t.Fatal(err)
	}
	entry := &consensuspb.Entry{Index: uint64(s.View().Log.Index) + 1, Term: 1, Payload: payload}
	effects, err := s.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: []*consensuspb.Entry{entry}})
	if err != nil {
		s.t.Fatal(err)
	}
	for i := range effects.Outcomes {
		if e := &effects.Outcomes[i]; e.Kind == outcome.Refused || e.Outcome.Error != "" {
			s.t.Fatalf("command %d was refused: %s", e.Outcome.Seq, e.Outcome.Error)
		}
	}
	s.Publish(s.machine.View())
	return effects
}

// Checkpoint makes all applied commands durable.
func (s *Store) Checkpoint() error {
	pos, err := s.machine.Seal()
	if err != nil {
		return err
	}
	return s.Rows.Checkpoint(pos)
}
