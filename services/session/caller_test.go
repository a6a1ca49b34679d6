package session

import (
	"context"
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// A store checks no permission for a command without an auth revision.
func TestCommandCarriesItsCallerOrThatOfTheSession(t *testing.T) {
	alice := auth.Caller{User: "alice", Revision: 5}
	for want, parent := range map[auth.Caller]context.Context{alice: auth.WithCaller(t.Context(), alice), auth.Anonymous: t.Context()} {
		d := newDriven(t)
		s := New(Config{Caller: auth.Anonymous}, nil, nil, nil)
		s.window = d.window
		ctx, cancel := context.WithCancel(parent)
		var got auth.Caller
		d.duringSend = func() {
			c := d.mu.inflight.At(0)
			got = auth.Caller{User: c.command.User, Revision: c.command.AuthRevision}
			cancel()
		}
		_, _ = s.Propose(ctx, logpb.Command_PUT, nil) // no store responds
		if got != want {
			t.Errorf("a command of %v is sent as %v", want, got)
		}
	}
}
