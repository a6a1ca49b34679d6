package apply

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/keyspace"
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
	changed, err := before.Change(&req, change.Secret)
	if err != nil {
		return refused(err)
	}
	if changed.State == before {
		return result{}, nil
	}
	if size := len(changed.State.Encode()); size > authBytesMax && size > len(before.Encode()) {
		return refused(errAuthTooLarge)
	}
	m.row(row.AuthKey(row.AuthHead, ""), changed.EncodeHead())
	for _, name := range changed.Users {
		var value []byte
		if u := changed.State.Users[name]; u != nil {
			value = u.Encode()
		}
		m.row(row.AuthKey(row.AuthUser, name), value)
	}
	for _, name := range changed.Roles {
		var value []byte
		if r := changed.State.Roles[name]; r != nil {
			value = auth.EncodeRole(r)
		}
		m.row(row.AuthKey(row.AuthRole, name), value)
	}
	m.state.SetAuth(changed.State)
	return result{}, nil
}

// permitted is why the caller may not have a command applied. Bodies that do not
// decode are left to who applies them. The error is fatal.
func (m *Machine) permitted(c *command) (reason, err error) {
	state := m.state.Auth()
	if !state.Enabled || c.caller.Revision == 0 {
		return nil, nil
	}
	lease := func(id int64) (reason error) {
		if state.Admin(c.caller) == nil {
			return nil
		}
		l, exists, failed := m.lookupLease(id)
		if exists {
			failed = m.attached(id, &l)(func(it *keyspace.Item) bool {
				reason = state.Write(c.caller, it.Key, nil)
				return reason == nil
			})
		}
		if failed != nil {
			err = failed
			return failed
		}
		return reason
	}
	switch c.kind {
	case logpb.Command_PUT:
		if r := &m.put; r.decode(c.body) == nil {
			reason = state.PutKey(c.caller, r.key, r.prevKV, r.lease, lease)
		}
	case logpb.Command_DELETE_RANGE:
		var r etcdserverpb.DeleteRangeRequest
		if proto.Unmarshal(c.body, &r) == nil {
			reason = state.Delete(c.caller, &r)
		}
	case logpb.Command_TXN:
		var r etcdserverpb.TxnRequest
		if proto.Unmarshal(c.body, &r) == nil {
			reason = state.Txn(c.caller, &r, lease)
		}
	case logpb.Command_LEASE_REVOKE:
		var r etcdserverpb.LeaseRevokeRequest
		if proto.Unmarshal(c.body, &r) == nil {
			reason = lease(r.ID)
		}
	case logpb.Command_COMPACT, logpb.Command_ALARM, logpb.Command_AUTH:
		reason = state.Admin(c.caller)
	}
	return reason, err
}
