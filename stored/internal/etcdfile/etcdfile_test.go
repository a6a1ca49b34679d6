package etcdfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/format1"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// save writes a small state with auth enabled, and the checksum behind it.
func save(t testing.TB) string {
	t.Helper()
	users := auth.New()
	users.Enabled, users.Revision, users.Secret = true, 9, []byte("old")
	item := &keyspace.Item{Key: []byte("k"), Value: []byte("v"), Create: 2, Mod: 2, Version: 1}
	meta := row.Meta{Revision: 2, Compact: -1, Keys: 1}
	history := row.History{Stamp: 5, Changes: []row.Change{{Key: item.Key}}}
	ann := &auth.User{User: &authpb.User{Name: []byte("ann"), Roles: []string{"root"}}, Generation: 3}
	e := memory.New()
	err := e.Write([]engine.Row{
		{Key: row.MetaKey(), Value: meta.Encode(), Stamp: 5},
		{Key: row.Key(item.Key), Value: kv.Encode(item), Stamp: 5},
		{Key: row.HistoryKey(2), Value: history.Encode(), Stamp: 5},
		{Key: row.AuthKey(row.AuthHead, ""), Value: users.EncodeHead(), Stamp: 5},
		{Key: row.AuthKey(row.AuthUser, "ann"), Value: ann.Encode(), Stamp: 5},
	})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "snapshot.db")
	if err := Write(path, Source{Rows: format1.Store{Engine: e}, At: 5, Meta: meta}); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAuthStaysEnabled(t *testing.T) {
	path := save(t)
	var secrets [][]byte
	for range 2 { // two members restore the same file
		f, err := Open(path, false, nil)
		if err != nil {
			t.Fatal(err)
		}
		e := rowstoretest.Memory(t).Open(t)
		info, err := f.Summary()
		if err != nil {
			t.Fatal(err)
		}
		r, err := f.Restore(info, rowstore.NewImporter(e, func() error { return nil }))
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.Finish(FinishOptions{Epoch: 2})
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		value, _, err := e.Get(row.AuthKey(row.AuthHead, ""), e.Synced().Stamp)
		if err != nil {
			t.Fatal(err)
		}
		head, err := auth.Decode(value)
		if err != nil || !head.Enabled || head.Revision != 9 || len(head.Secret) < 32 {
			t.Errorf("restored %+v, %v", head, err)
		}
		if value, _, err = e.Get(row.AuthKey(row.AuthUser, "ann"), e.Synced().Stamp); err != nil {
			t.Fatal(err)
		}
		if u, err := auth.DecodeUser(value); err != nil || !u.Role("root") {
			t.Errorf("restored %v, %v", u, err)
		}
		secrets = append(secrets, head.Secret)
	}
	if !bytes.Equal(secrets[0], secrets[1]) {
		t.Error("members would not know each other's tokens")
	}
}

func TestDamageIsFound(t *testing.T) {
	path := save(t)
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := 0; at < len(raw); at += 997 {
		raw[at] ^= 1
		if err := os.WriteFile(path, raw, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(path, false, nil); !errors.Is(err, ErrNotASnapshot) {
			t.Fatalf("byte %d changed: %v", at, err)
		}
		raw[at] ^= 1
	}
}
