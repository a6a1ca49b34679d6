package apply

import (
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/row"
)

// All stores must evict the same session, whatever the order of their maps.
func TestOldestOfEquallyQuietSessionsIsEvicted(t *testing.T) {
	s := sessions{byID: map[uint64]*row.Session{}}
	for id := range uint64(sessionsMax) {
		s.byID[id+1] = &row.Session{Active: sessionsMax}
	}
	for want := uint64(1); want < 10; want++ {
		got := s.quietest()
		if got != want {
			t.Fatalf("got session %d, want %d", got, want)
		}
		delete(s.byID, got)
	}
}
