package apply_test

import (
	"bytes"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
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

func TestOnlyRootReplacesTheKey(t *testing.T) {
	replace := func(c auth.Caller, key []byte) *logpb.Command {
		return &logpb.Command{Kind: logpb.Command_TOKEN_KEY_REPLACE, Body: key, User: c.User, AuthRevision: c.Revision}
	}
	admin := auth.Caller{User: auth.Root, Revision: auth.AnyRevision}
	openWorld(t, true, neverSweep).expectOutcome(rpctypes.ErrGRPCAuthNotEnabled, "without auth", replace(admin, auth.NewKey(1)))

	w := shopWorld(t, true)
	before := w.state.Auth()
	w.expectOutcome(errDenied, "a user", replace(alice, auth.NewKey(1)))
	w.expectOutcome(rpctypes.ErrGRPCUserEmpty, "no user", replace(auth.Anonymous, auth.NewKey(1)))
	w.expect(daemon, nil, `alarm action: ACTIVATE alarm: NOSPACE`, `alarm action: ACTIVATE alarm: CORRUPT`)
	last := auth.NewKey(1)
	w.expectOutcome(nil, "root", replace(admin, auth.NewKey(1)))
	w.expectOutcome(nil, "root again", replace(admin, last))
	for range 2 {
		after, changes := w.state.AuthSince(before.Version)
		if !bytes.Equal(after.Secret, last) || !after.Enabled || after.User("alice") == nil || len(changes) > 0 {
			t.Errorf("the key is %x after %d changes, want %x with the same users", after.Secret, len(changes), last)
		}
		err := after.Write(auth.Caller{User: auth.Root, Revision: before.Revision}, []byte("k"), nil)
		if !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
			t.Errorf("a caller from an outdated copy of the users gets %v", err)
		}
		w.reload()
	}
}
