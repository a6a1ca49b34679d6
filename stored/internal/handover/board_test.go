package handover

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func idOf(watcher int) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, idBytes-8), uint64(watcher))
}

func leave(t *testing.T, b *Board, first, watchers int, through int64) error {
	note := &storepb.WatchNote{}
	for i := range watchers {
		note.Ids, note.Through = append(note.Ids, idOf(first+i)...), append(note.Through, through)
	}
	_, err := b.LeaveNotes(t.Context(), &storepb.LeaveNotesRequest{Notes: []*storepb.WatchNote{note}})
	return err
}

func TestNotesAreBoundedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Board
		expect := func(watcher int, through int64) {
			t.Helper()
			note, err := b.FindNote(t.Context(), &storepb.FindNoteRequest{Id: idOf(watcher)})
			if got := append(note.GetThrough(), 0)[0]; err != nil || got != through {
				t.Errorf("watcher %d has the revision %d, %v; want %d", watcher, got, err, through)
			}
		}
		for i, first := range []int{0, 1, watchersMax} {
			err := leave(t, &b, first, watchersMax/2, int64(i+1))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(noteTTL / 4)
		}
		expect(0, 0) // its note has given way
		expect(1, 2)
		time.Sleep(noteTTL/2 + time.Second)
		expect(1, 0)
		expect(watchersMax, 3)
		for _, watchers := range []int{0, watchersMax + 1} {
			err := leave(t, &b, 0, watchers, 1)
			if status.Code(err) != codes.InvalidArgument {
				t.Errorf("a note with %d watchers returned %v", watchers, err)
			}
		}
		_, err := b.FindNote(t.Context(), &storepb.FindNoteRequest{Id: []byte("short")})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("a short ID returned %v", err)
		}
	})
}

func TestStatesAreBoundedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := Board{Registered: func() ([]*logpb.Gateway, bool) { return nil, false }}
		for i := range statesMax + 1 {
			_, _ = b.Report(t.Context(), &storepb.GatewayState{Name: fmt.Sprint(i)})
			time.Sleep(time.Millisecond)
		}
		resp, _ := b.States(t.Context(), nil)
		for _, s := range resp.States {
			if s.Name == "0" || s.Name == "1" && s.AgeMs != statesMax {
				t.Errorf("the board has %v", s)
			}
		}
		time.Sleep(stateTTL)
		later, _ := b.States(t.Context(), nil)
		if len(resp.States) != statesMax || len(later.States) != 0 {
			t.Errorf("the board has %d states, and %d after their TTL", len(resp.States), len(later.States))
		}
	})
}
