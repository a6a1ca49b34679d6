package mvcc

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

func TestRecentAuthChangesAreCompleteOrAbsent(t *testing.T) {
	s := New(nil, nil, View{})
	for version := range uint64(10) {
		request := make([]byte, authChangesBytesMax/4)
		request[0] = byte(version + 1)
		s.ChangeAuth(&auth.State{Version: version + 1}, &logpb.AuthChange{Request: request})
	}
	for version, want := range map[uint64]int{0: 0, 6: 0, 7: 3, 9: 1, 10: 0, 11: 0} {
		_, changes := s.AuthSince(version)
		if len(changes) != want || (want > 0 && uint64(changes[0].Request[0]) != version+1) {
			t.Errorf("since version %d: %d changes, want the last %d", version, len(changes), want)
		}
	}
	s.SetAuth(&auth.State{Version: 10})
	_, changes := s.AuthSince(9)
	if len(changes) != 0 {
		t.Error("a replaced state has kept its changes")
	}
}
