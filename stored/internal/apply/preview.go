package apply

import (
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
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
	rows  *rowstore.Store
	from  *mvcc.View
	rules *auth.State

	// sessions are those that are open after the previewed entries.
	sessions *sessions
	// gateways has the leases under which each previewed gateway may be registered.
	gateways map[string][]int64
	// rulesChange is true after a command that can change the alarms or the permissions.
	rulesChange bool
	// attachedBy has the caller who may attach keys to each lease, or the zero Caller if there are several. It is
	// empty without auth.
	attachedBy map[int64]auth.Caller

	payload payload
	index   uint64 // of the entry in payload
	found   []*storepb.PendingChange
}

// NewPreview returns a Preview of the entries after a view. The rules and the open sessions must be those of that view.
func NewPreview(rows *rowstore.Store, from *mvcc.View, rules *auth.State, open []outcome.Effect) *Preview {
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

// entry previews the commands of one entry that their session admits, except those that an alarm is sure to refuse.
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
		k := kindOf(c.kind, p.needs)
		if k.closesSession {
			v.sessions.remove(p.session)
		}
		if !v.rulesChange && k.alarmed(v.from.Alarms) != nil {
			continue
		}
		err := k.preview(v, c)
		if err != nil {
			return err
		}
	}
	return nil
}

// add lists a change of the current entry.
func (v *Preview) add(op storepb.PendingChange_Op, id int64) {
	v.found = append(v.found, &storepb.PendingChange{Op: op, Id: id, Index: v.index})
}

// changeRules makes all later revocations uncertain.
func (v *Preview) changeRules(*command) error {
	v.rulesChange = true
	return nil
}

// claim lists a claim, unless it expects one that has already been replaced.
func (v *Preview) claim(c *command) error {
	var r logpb.LessorClaim
	err := proto.Unmarshal(c.body, &r)
	if err == nil && r.Expected >= v.from.Claim {
		v.add(storepb.PendingChange_CLAIM, 0)
	}
	return nil
}

func (v *Preview) grant(c *command) error {
	var r etcdserverpb.LeaseGrantRequest
	err := proto.Unmarshal(c.body, &r)
	if err == nil {
		v.add(storepb.PendingChange_GRANT, r.ID)
	}
	return nil
}

func (v *Preview) revoke(c *command) error {
	var r etcdserverpb.LeaseRevokeRequest
	err := proto.Unmarshal(c.body, &r)
	switch {
	case err != nil:
	case v.mayRevoke(c, r.ID):
		v.add(storepb.PendingChange_REVOKE, r.ID)
	default:
		v.add(storepb.PendingChange_MAYBE_REVOKE, r.ID)
	}
	return nil
}

// gateway lists the lease that a registration may grant, and the gateway's earlier leases, which it may revoke.
func (v *Preview) gateway(c *command) error {
	var g logpb.Gateway
	err := proto.Unmarshal(c.body, &g)
	if err != nil {
		return nil
	}
	v.add(storepb.PendingChange_GRANT, g.Lease)
	earlier, err := v.register(&g)
	for _, id := range earlier {
		v.add(storepb.PendingChange_MAYBE_REVOKE, id)
	}
	return err
}

// put records the lease to which a put may attach its key.
func (v *Preview) put(c *command) error {
	var r putRequest
	err := r.decode(c.body)
	if err == nil && v.rules.Enabled {
		v.attach(r.lease, c.caller)
	}
	return nil
}

// txn records the leases to which a transaction may attach keys.
func (v *Preview) txn(c *command) error {
	if v.rulesChange || !v.rules.Enabled {
		return nil
	}
	var r etcdserverpb.TxnRequest
	err := proto.Unmarshal(c.body, &r)
	if err == nil {
		v.attachAll(&r, c.caller)
	}
	return nil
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
	if v.rulesChange {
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
