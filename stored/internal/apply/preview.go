package apply

import (
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/version"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// previewAttachedMax limits the leases for which a Preview remembers who attaches keys.
const previewAttachedMax = 1 << 16

// Preview finds the commands that concern the lessor in entries that the Machine has not applied yet. It may list a
// command that will be rejected, but it omits none that will succeed. It calls a revocation certain only if the lease
// will not exist after that command.
//
// A Preview changes nothing and takes no lock of the Machine, so it can run during a long command. It reads only the
// state as of its view, because the Machine may already have applied entries that follow a previewed command.
type Preview struct {
	rows  engine.Reader
	from  *mvcc.View
	rules *auth.State

	// sessions are those that are open after the previewed entries.
	sessions *sessions
	// gateways has the leases under which each previewed gateway may be registered.
	gateways map[string][]int64
	// rulesChange is true after a command that can change which revocations are allowed.
	rulesChange bool
	// attachedBy has the caller who may attach keys to each lease, or the zero Caller if there are several. It is
	// empty without auth.
	attachedBy map[int64]auth.Caller

	payload payload
	index   uint64 // of the entry in payload
	found   []*storepb.PendingChange
}

// NewPreview returns a Preview of the entries after a view. The rules and the open sessions must be those of that view.
func NewPreview(rows engine.Reader, from *mvcc.View, rules *auth.State, open []outcome.Effect) *Preview {
	v := &Preview{
		rows: rows, from: from, rules: rules,
		sessions: newSessions(), gateways: make(map[string][]int64), attachedBy: make(map[int64]auth.Caller),
	}
	for _, s := range open {
		v.sessions.add(s.Session, row.Session{Nonce: []byte(s.Nonce), Owner: s.Owner, Last: s.Last, Active: s.Active})
	}
	return v
}

// Entries returns the pending changes of the next entries. The Preview must not be used after an error.
func (v *Preview) Entries(entries []*consensuspb.Entry) ([]*storepb.PendingChange, error) {
	v.found = nil
	for _, e := range entries {
		err := v.entry(e)
		if err != nil {
			return nil, err
		}
	}
	return v.found, nil
}

// entry previews the commands of one entry that their session admits.
func (v *Preview) entry(e *consensuspb.Entry) error {
	p := &v.payload
	malformed := p.decode(e.Payload) != nil
	if p.needs > uint64(version.Protocol()) {
		return errs.ErrTooOld
	}
	if malformed {
		return nil // the Machine skips the entry too
	}
	v.index = e.Index
	req := p.sessionOpen()
	if req != nil {
		v.sessions.open(e.Index, req)
	}
	for i := range p.commands {
		if v.sessions.admit(p.session, p.first+uint64(i), e.Index) != admitted {
			continue
		}
		c := &p.commands[i]
		err := v.command(c)
		if err != nil {
			return err
		}
		if c.kind == logpb.Command_SESSION_CLOSE {
			v.sessions.remove(p.session)
		}
	}
	return nil
}

func (v *Preview) command(c *command) error {
	add := func(op storepb.PendingChange_Op, id int64) {
		v.found = append(v.found, &storepb.PendingChange{Op: op, Id: id, Index: v.index})
	}
	switch c.kind {
	case logpb.Command_AUTH, logpb.Command_ALARM:
		v.rulesChange = true
	case logpb.Command_PUT, logpb.Command_TXN:
		v.write(c)
	case logpb.Command_LESSOR_CLAIM:
		if r := new(logpb.LessorClaim); proto.Unmarshal(c.body, r) == nil && r.Expected >= v.from.Claim {
			add(storepb.PendingChange_CLAIM, 0)
		}
	case logpb.Command_LEASE_GRANT:
		if r := new(etcdserverpb.LeaseGrantRequest); proto.Unmarshal(c.body, r) == nil {
			add(storepb.PendingChange_GRANT, r.ID)
		}
	case logpb.Command_LEASE_REVOKE:
		if r := new(etcdserverpb.LeaseRevokeRequest); proto.Unmarshal(c.body, r) == nil {
			op := storepb.PendingChange_MAYBE_REVOKE
			if v.mayRevoke(c, r.ID) {
				op = storepb.PendingChange_REVOKE
			}
			add(op, r.ID)
		}
	case logpb.Command_GATEWAY:
		if g := new(logpb.Gateway); proto.Unmarshal(c.body, g) == nil {
			add(storepb.PendingChange_GRANT, g.Lease)
			earlier, err := v.register(g)
			for _, id := range earlier {
				add(storepb.PendingChange_MAYBE_REVOKE, id)
			}
			return err
		}
	}
	return nil
}

// write records the leases to which a put or a transaction may attach keys.
func (v *Preview) write(c *command) {
	switch {
	case v.rulesChange || !v.rules.Enabled:
	case c.kind == logpb.Command_PUT:
		if r := new(putRequest); r.decode(c.body) == nil {
			v.attach(r.lease, c.caller)
		}
	default:
		if r := new(etcdserverpb.TxnRequest); proto.Unmarshal(c.body, r) == nil {
			v.attachAll(r, c.caller)
		}
	}
}

func (v *Preview) attachAll(txn *etcdserverpb.TxnRequest, caller auth.Caller) {
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		v.attach(op.GetRequestPut().GetLease(), caller)
		v.attachAll(op.GetRequestTxn(), caller)
	}
}

func (v *Preview) attach(id int64, caller auth.Caller) {
	switch earlier, known := v.attachedBy[id]; {
	case id == 0:
	case known && earlier != caller:
		v.attachedBy[id] = auth.Caller{}
	case known || len(v.attachedBy) < previewAttachedMax:
		v.attachedBy[id] = caller
	default:
		v.rulesChange = true
	}
}

// mayRevoke reports whether a revocation is known to be allowed. The caller needs the permission to write every key of
// the lease. That is unknown for keys that previewed commands attach as another user or with another token.
func (v *Preview) mayRevoke(c *command, id int64) bool {
	corrupt := func(a row.Alarm) bool { return a.Type == int32(etcdserverpb.AlarmType_CORRUPT) }
	if v.rulesChange || slices.ContainsFunc(v.from.Alarms, corrupt) {
		return false
	}
	if v.rules.Admin(c.caller) == nil {
		return true
	}
	caller, attached := v.attachedBy[id]
	if attached && caller != c.caller {
		return false
	}
	allowed := true
	l, exists, err := mvcc.StoredLease(v.rows, id, v.from.Stamp)
	if exists {
		err = mvcc.StoredAttached(v.rows, id, l, v.from.Stamp, func(key []byte) bool {
			allowed = v.rules.Write(c.caller, key, nil) == nil
			return allowed
		})
	}
	return allowed && err == nil
}

// register records the registration of a gateway, and returns the other leases that the gateway may have by then.
func (v *Preview) register(g *logpb.Gateway) ([]int64, error) {
	leases, known := v.gateways[g.Name]
	if !known {
		value, _, err := v.rows.Get(row.GatewayKey(g.Name), v.from.Stamp)
		if err != nil && !errors.Is(err, engine.ErrNotFound) {
			return nil, err
		}
		var stored logpb.Gateway
		if err := proto.Unmarshal(value, &stored); err != nil {
			return nil, err
		}
		if stored.Lease != 0 {
			leases = append(leases, stored.Lease)
		}
	}
	leases = slices.DeleteFunc(leases, func(id int64) bool { return id == g.Lease })
	v.gateways[g.Name] = append(leases, g.Lease)
	return leases, nil
}
