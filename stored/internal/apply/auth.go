package apply

import (
	"cmp"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// loadAuth reads the stored users and roles.
func (m *Machine) loadAuth() error {
	it := m.state.Rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixAuth}, Upper: []byte{row.PrefixAuth + 1}, At: m.pos.Stamp})
	defer it.Close()
	state := auth.New()
	for it.Next() { // the head comes first
		r := it.Row()
		if len(r.Value) == 0 || len(r.Key) < 2 {
			continue
		}
		var err error
		switch name := string(r.Key[2:]); r.Key[1] {
		case row.AuthHead:
			state, err = auth.Decode(r.Value)
		case row.AuthRole:
			state.Roles[name], err = auth.DecodeRole(r.Value)
		case row.AuthUser:
			state.Users[name], err = auth.DecodeUser(r.Value)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
		}
	}
	m.state.SetAuth(state)
	return it.Err()
}

// authBytesMax bounds users and roles together: a role is one stored row, and gateways
// get them all in one message. It is part of the function from log to state.
const authBytesMax = 16 << 20

var errAuthTooLarge = errors.New("quartet: users and roles would take more than 16 MiB")

func (m *Machine) applyAuth(body []byte) (result, error) {
	var change logpb.AuthChange
	var req etcdserverpb.InternalRaftRequest
	if proto.Unmarshal(body, &change) != nil || proto.Unmarshal(change.Request, &req) != nil {
		return refused(errMalformedBody)
	}
	before := m.state.Auth()
	changed, err := before.Next(&req, change.Secret)
	if err != nil {
		return refused(err)
	}
	if changed.State == before {
		return result{}, nil
	}
	if size := changed.Size(); size > authBytesMax && size > before.Size() {
		return refused(errAuthTooLarge)
	}
	m.row(row.AuthKey(row.AuthHead, ""), changed.EncodeHead())
	for _, name := range changed.Users {
		var value []byte
		if u := changed.User(name); u != nil {
			value = u.Encode()
		}
		m.row(row.AuthKey(row.AuthUser, name), value)
	}
	for _, name := range changed.Roles {
		var value []byte
		if r := changed.Role(name); r != nil {
			value = auth.EncodeRole(r)
		}
		m.row(row.AuthKey(row.AuthRole, name), value)
	}
	m.state.ChangeAuth(changed.State, &change)
	return result{}, nil
}

// applyTokenKey replaces a signing key of an earlier epoch. It must not read the log's epoch, which differs when the entry
// is replayed after a forced recovery.
func (m *Machine) applyTokenKey(key []byte) (result, error) {
	if auth.KeyEpoch(key) > auth.KeyEpoch(m.state.Auth().Secret) {
		m.setAuthHead(m.state.Auth().WithKey(key))
	}
	return result{}, nil
}

// applyTokenKeyReplace replaces the signing key at the request of root. The new auth revision outdates every caller whom
// a gateway has authenticated with the old key.
func (m *Machine) applyTokenKeyReplace(key []byte) (result, error) {
	if !m.state.Auth().Enabled {
		return refused(rpctypes.ErrGRPCAuthNotEnabled)
	}
	if len(key) == 0 {
		return refused(errMalformedBody)
	}
	next := m.state.Auth().WithKey(key)
	next.Revision++
	m.setAuthHead(next)
	return result{}, nil
}

// setAuthHead stores a state that has the same users and roles as the present one.
func (m *Machine) setAuthHead(next *auth.State) {
	m.row(row.AuthKey(row.AuthHead, ""), next.EncodeHead())
	m.state.SetAuth(next) // gateways of all releases then load the whole state
}

// permitted returns why the caller may not run a command, or nil. A failed read refuses the command and sets m.failed.
func (m *Machine) permitted(k *kind, c *command) error {
	if !m.state.Auth().Enabled || c.caller.Revision == 0 {
		return nil
	}
	return k.permit(m, c)
}

func (m *Machine) permitAdmin(c *command) error { return m.state.Auth().Admin(c.caller) }

func (m *Machine) permitPut(c *command) error {
	r := &m.put
	err := r.decode(c.body)
	if err != nil {
		return nil
	}
	return m.state.Auth().PutKey(c.caller, r.key, r.prevKV, r.lease, func(id int64) error { return m.permitLease(c.caller, id) })
}

func (m *Machine) permitDeleteRange(c *command) error {
	var r etcdserverpb.DeleteRangeRequest
	err := proto.Unmarshal(c.body, &r)
	if err != nil {
		return nil
	}
	return m.state.Auth().Delete(c.caller, &r)
}

// permitTxn checks all operations of a transaction. It checks the keys of each lease once, however many puts name it.
func (m *Machine) permitTxn(c *command) error {
	var r etcdserverpb.TxnRequest
	err := proto.Unmarshal(c.body, &r)
	if err != nil {
		return nil
	}
	checked := make(map[int64]bool)
	return m.state.Auth().Txn(c.caller, &r, func(id int64) error {
		if checked[id] {
			return nil // a refusal would have ended the check
		}
		checked[id] = true
		return m.permitLease(c.caller, id)
	})
}

func (m *Machine) permitRevoke(c *command) error {
	var r etcdserverpb.LeaseRevokeRequest
	err := proto.Unmarshal(c.body, &r)
	if err != nil {
		return nil
	}
	return m.permitLease(c.caller, r.ID)
}

// permitLease checks that the caller may write every key that is attached to a lease.
func (m *Machine) permitLease(caller auth.Caller, id int64) (reason error) {
	rules := m.state.Auth()
	if rules.Admin(caller) == nil {
		return nil
	}
	l, exists, err := m.lookupLease(id)
	if exists {
		err = m.attached(id, &l)(func(it *keyspace.Item) bool {
			reason = rules.Write(caller, it.Key, nil)
			return reason == nil
		})
	}
	m.failed = cmp.Or(m.failed, err)
	return cmp.Or(err, reason)
}
