package apply_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// Each step loads the last checkpoint, and applies one command.
func TestCheckpointKeepsTheLineageOfTheAppliedEntries(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	rows := rowstoretest.Memory(t).Open(t)
	log := logid.Lineage{}.Append(1, 2, 20).Append(3, 3, 30).Append(5, 4, 40).Continued()
	for i, step := range []struct {
		described bool // false for a log of release 0.4.0
		want      logid.Index
	}{{true, 1}, {true, 2}, {true, 3}, {false, 3}, {true, 5}} {
		view, err := mvcc.LoadView(rows)
		must(err)
		keys := keyspace.New(keyspace.Config{})
		keys.Begin().Commit(view.Revision)
		m, err := apply.Load(mvcc.New(keys, rows, view), view)
		must(err)
		open := storetest.Command(logpb.Command_SESSION_OPEN, &logpb.SessionOpen{Nonce: []byte{byte(i)}})
		payload, err := proto.Marshal(&logpb.Batch{Commands: []*logpb.Command{open}})
		must(err)
		index := view.Log.Index + 1
		r := &consensuspb.DeliverResponse{Epoch: 1, Entries: []*consensuspb.Entry{{Index: uint64(index), Term: uint64(log.TermAt(index)), Payload: payload}}}
		if step.described {
			r.Lineage = log.Proto()
		}
		_, err = m.Apply(r)
		must(err)
		position, err := m.Seal()
		must(err)
		must(rows.Checkpoint(position))
		view, err = mvcc.LoadView(rows)
		must(err)
		if got, want := view.Lineage.Proto(), log.UpTo(step.want).Proto(); !proto.Equal(got, want) {
			t.Errorf("after entry %d, the lineage is %v, want %v", index, got, want)
		}
	}
}
