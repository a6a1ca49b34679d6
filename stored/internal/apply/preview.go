package apply

import (
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/version"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// previewAttachedMax limits the leases for which a Preview remembers who attaches keys.
const previewAttachedMax = 1 << 16

// Preview finds the commands that concern the lessor in entries that the Machine has not applied yet. It may list a
// command that will be rejected, but it omits none that will succeed. It changes nothing and takes no lock of the
// Machine, so it can run during a long command.
type Preview struct {
	state *mvcc.State
	from  *mvcc.View
	last  func(session uint64) (seq uint64, open bool)

	// next has each session's next sequence number, or 0 if the session is closed.
	next map[uint64]uint64
	// gateways has the leases under which each previewed gateway may be registered.
	gateways map[string][]int64
	// rulesChange is true after a command that can change which revocations are allowed.
	rulesChange bool
	// attachedBy has the user who may attach keys to each lease, or "" if there are several. It is empty without auth.
	attachedBy map[int64]string

	payload payload
	found   []*storepb.PendingChange
}

// NewPreview returns a Preview of the entries after a view. last returns a session's last sequence number, as of
// that view or a later one.
func NewPreview(state *mvcc.State, from *mvcc.View, last func(session uint64) (seq uint64, open bool)) *Preview {
	return &Preview{
		state: state, from: from, last: last,
		next: make(map[uint64]uint64), gateways: make(map[string][]int64), attachedBy: make(map[int64]string),
	}
}

// Entries returns the pending changes of the next entries. The Preview must not be used after an error.
func (v *Preview) Entries(entries []*consensuspb.Entry) ([]*storepb.PendingChange, error) {
	v.found = nil
	for _, e := range entries {
		p := &v.payload
		err := p.decode(e.Payload)
		if p.needs > uint64(version.Protocol()) {
			return nil, errs.ErrTooOld
		}
		if err != nil {
			continue // the Machine skips the entry too
		}
		for i := range p.commands {
			if err := v.command(e.Index, &p.commands[i], v.isNext(p.session, p.first+uint64(i))); err != nil {
				return nil, err
			}
			if p.commands[i].kind == logpb.Command_SESSION_CLOSE {
				v.next[p.session] = 0
			}
		}
	}
	return v.found, nil
}

// isNext reports whether a command is known to be neither a duplicate nor after a gap, and counts it if so.
func (v *Preview) isNext(session, seq uint64) bool {
	next, known := v.next[session]
	if !known {
		if last, open := v.last(session); open {
			next = last + 1
		}
	}
	ok := next != 0 && seq == next
	if ok {
		next++
	}
	v.next[session] = next
	return ok
}

func (v *Preview) command(index uint64, c *command, isNext bool) error {
	add := func(op storepb.PendingChange_Op, id int64) {
		v.found = append(v.found, &storepb.PendingChange{Op: op, Id: id, Index: index})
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
			if isNext && v.mayRevoke(c, r.ID) {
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
	case v.rulesChange || !v.state.Auth().Enabled:
	case c.kind == logpb.Command_PUT:
		if r := new(putRequest); r.decode(c.body) == nil {
			v.attach(r.lease, c.caller.User)
		}
	default:
		if r := new(etcdserverpb.TxnRequest); proto.Unmarshal(c.body, r) == nil {
			v.attachAll(r, c.caller.User)
		}
	}
}

func (v *Preview) attachAll(txn *etcdserverpb.TxnRequest, user string) {
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		v.attach(op.GetRequestPut().GetLease(), user)
		v.attachAll(op.GetRequestTxn(), user)
	}
}

func (v *Preview) attach(id int64, user string) {
	switch earlier, known := v.attachedBy[id]; {
	case id == 0:
	case known && earlier != user:
		v.attachedBy[id] = ""
	case known || len(v.attachedBy) < previewAttachedMax:
		v.attachedBy[id] = user
	default:
		v.rulesChange = true
	}
}

// mayRevoke reports whether a revocation is known to be allowed. The caller needs the permission to write every key of
// the lease, which is unknown for keys that other users attach in previewed commands.
func (v *Preview) mayRevoke(c *command, id int64) bool {
	view, rules := v.state.View(), v.state.Auth()
	corrupt := func(a row.Alarm) bool { return a.Type == int32(etcdserverpb.AlarmType_CORRUPT) }
	if v.rulesChange || slices.ContainsFunc(view.Alarms, corrupt) {
		return false
	}
	if !rules.Enabled || c.caller.Revision == 0 || rules.Admin(c.caller) == nil {
		return true
	}
	if user, attached := v.attachedBy[id]; attached && (user == "" || user != c.caller.User) {
		return false
	}
	l, allowed, err := mvcc.StoredLease(v.state.Rows, id, view.Stamp)
	if allowed {
		err = mvcc.StoredAttached(v.state.Rows, id, l, view.Stamp, func(key []byte) bool {
			allowed = rules.Write(c.caller, key, nil) == nil
			return allowed
		})
	}
	return allowed && err == nil
}

// register records the registration of a gateway, and returns the other leases that the gateway may have by then.
func (v *Preview) register(g *logpb.Gateway) ([]int64, error) {
	leases, known := v.gateways[g.Name]
	if !known {
		value, _, err := v.state.Rows.Get(row.GatewayKey(g.Name), v.from.Stamp)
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
