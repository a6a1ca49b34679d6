package apply_test

import (
	"bytes"
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/auth"
)

func TestFirstKeyOfAnEpochStays(t *testing.T) {
	w := shopWorld(t, true)
	before := w.state.Auth()
	first := auth.NewKey(3)
	w.expectOutcome(errDenied, "a user's key", &logpb.Command{Kind: logpb.Command_TOKEN_KEY, Body: first, User: alice.User, AuthRevision: alice.Revision})
	w.expect(daemon, nil, `alarm action: ACTIVATE alarm: NOSPACE`, `alarm action: ACTIVATE alarm: CORRUPT`) // root must log in to disarm them
	for _, key := range [][]byte{first, auth.NewKey(3), auth.NewKey(2), []byte("short"), nil} {
		w.expectOutcome(nil, "a key", &logpb.Command{Kind: logpb.Command_TOKEN_KEY, Body: key})
	}
	for range 2 {
		after, changes := w.state.AuthSince(before.Version)
		if !bytes.Equal(after.Secret, first) || !after.Enabled || after.User("alice") == nil {
			t.Errorf("the key is %x, want %x with the same users", after.Secret, first)
		}
		if after.Version != before.Version+1 || after.Revision != before.Revision || len(changes) > 0 {
			t.Errorf("got version %d, revision %d and %d changes", after.Version, after.Revision, len(changes))
		}
		w.reload()
	}
}
