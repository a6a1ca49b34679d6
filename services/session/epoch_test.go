package session_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/session"
)

// rewrite begins a later epoch whose log opens a stranger's session at the index at
// which the given one was opened, and takes as many commands for it. Streams of the
// earlier epoch end with an error.
func (m *memory) rewrite(t *testing.T, id uint64) (last uint64) {
	m.do(func() {
		last = m.mu.stores[1].sessions[id].last
		opening, err := proto.Marshal(&logpb.SessionOpen{Nonce: []byte("stranger"), Owner: "stranger"})
		if err != nil {
			t.Fatal(err)
		}
		all := []*logpb.Batch{{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: opening}}}}
		for seq := uint64(1); seq <= last; seq++ {
			all = append(all, &logpb.Batch{Session: id, FirstSeq: seq, Commands: []*logpb.Command{{Kind: logpb.Command_PUT}}})
		}
		m.mu.epoch++
		m.mu.term++
		m.mu.tail, m.mu.log = nil, make([]entry, id-1)
		for _, b := range all {
			payload, err := proto.Marshal(b)
			if err != nil {
				t.Fatal(err)
			}
			m.mu.log = append(m.mu.log, entry{m.mu.term, payload})
		}
		for _, s := range m.mu.stores {
			s.applied, s.bodies, s.sessions = 0, nil, make(map[uint64]*memorySession)
		}
	})
	return last
}

// TestSessionEndsWithItsEpoch: after history was rewritten its id can be another
// session's, which must get none of its commands.
func TestSessionEndsWithItsEpoch(t *testing.T) {
	// A directory with a local member follows the new epoch at once. Any other directory first
	// waits for several times SilenceMax, so the test runs on synctest's clock.
	for name, configure := range map[string]func(*cluster.Config){"local member": withLocal, "seeds only": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMemory(t, 3)
				m.configure = configure
				testSessionEndsWithItsEpoch(t, m)
			})
		})
	}
}

func withLocal(c *cluster.Config) { c.Local = c.Seeds[0] }

func testSessionEndsWithItsEpoch(t *testing.T, m *memory) {
	s, _ := start(t, m, session.Config{RetryMax: 5 * time.Millisecond})
	for round := range 20 {
		if err := put(timeout(t), s, fmt.Sprint(round)); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for i := range 5 {
			// Nobody may know what became of it.
			wg.Go(func() { _ = put(timeout(t), s, fmt.Sprintf("%d-%d", round, i)) })
		}
		if round%2 == 1 {
			wg.Wait() // the session is idle when the epoch ends
		}
		id := s.ID()
		last := m.rewrite(t, id)
		for store := range m.mu.stores {
			m.restartStore(store, false)
		}
		wg.Wait()
		// If no command was in flight, the session may still be in the old epoch. This command returns only
		// after the session has left it.
		if err := put(timeout(t), s, "between"); err != nil && !errors.Is(err, rpctypes.ErrGRPCTimeout) {
			t.Fatal(err)
		}
		if err := put(timeout(t), s, "after"); err != nil {
			t.Fatal(err)
		}
		m.do(func() {
			if stranger := m.mu.stores[1].sessions[id]; stranger.last != last || s.ID() == id {
				t.Errorf("round %d: session %d took %d commands that are not its own", round, id, stranger.last-last)
			}
		})
	}
}
