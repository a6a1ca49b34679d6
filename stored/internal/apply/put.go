package apply

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// errMalformedBody refuses a command that no gateway proposes.
var errMalformedBody = errors.New("quartet: malformed command")

// applyPut applies a put outside a transaction.
func (m *Machine) applyPut(body []byte) (result, error) {
	r := &m.put
	if err := r.decode(body); err != nil {
		return refused(errMalformedBody)
	}
	m.write.begin()
	if reason, err := m.checkPut(present{m}, r); err != nil || reason != nil {
		return result{refused: reason}, err
	}
	prev, err := m.previous(r)
	if err != nil {
		return result{}, err
	}
	m.gatherPut(r, prev)
	m.commit()
	var response []byte
	if r.prevKV && prev.Exists() {
		response = kv.AppendField(make([]byte, 0, kv.FieldSize(&prev)), fieldPutPrevKV, &prev)
	}
	return result{body: response}, nil
}

// previous returns the version that a put replaces. Its value may be omitted if neither the request nor an event needs it.
func (m *Machine) previous(r *putRequest) (keyspace.Item, error) {
	if m.Quiet && !r.prevKV && !r.ignoreValue {
		return metadata{present{m}}.Get(r.key)
	}
	return present{m}.Get(r.key)
}

// checkPut returns why the put is refused. It reads the key only if the put depends on it.
func (m *Machine) checkPut(src kv.Source, r *putRequest) (reason, err error) {
	switch {
	case len(r.key) == 0:
		return rpctypes.ErrGRPCEmptyKey, nil
	case r.ignoreValue && len(r.value) > 0:
		return rpctypes.ErrGRPCValueProvided, nil
	case r.ignoreLease && r.lease != 0:
		return rpctypes.ErrGRPCLeaseProvided, nil
	}
	if r.lease != 0 {
		_, ok, err := m.lookupLease(r.lease)
		if err != nil {
			return nil, err
		}
		if !ok {
			return rpctypes.ErrGRPCLeaseNotFound, nil
		}
	}
	if !r.ignoreValue && !r.ignoreLease {
		return nil, nil
	}
	prev, err := src.Get(r.key)
	if err == nil && !prev.Exists() {
		return rpctypes.ErrGRPCKeyNotFound, nil
	}
	return nil, err
}

// gatherPut adds the put to the command's changes.
func (m *Machine) gatherPut(r *putRequest, prev keyspace.Item) {
	value, lease := r.value, r.lease
	if r.ignoreValue {
		value = prev.Value
	}
	if r.ignoreLease {
		lease = prev.Lease
	}
	m.write.put(r.key, value, lease, m.meta.Revision+1, prev, m.room() >= 0)
}
