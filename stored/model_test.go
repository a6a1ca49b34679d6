package stored_test

import (
	"cmp"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// model is a reference implementation of etcd's keys, which keeps all revisions.
type model struct {
	revision, compact int64
	versions          map[string][]*mvccpb.KeyValue // oldest first; a deletion has version 0
}

// get returns nil if the key does not exist at the revision.
func (m *model) get(key string, revision int64) *mvccpb.KeyValue {
	for _, kv := range slices.Backward(m.versions[key]) {
		if kv.ModRevision > revision {
			continue
		}
		if kv.Version == 0 {
			return nil
		}
		return kv
	}
	return nil
}

func (m *model) list(from, to string, revision int64) (kvs []*mvccpb.KeyValue) {
	for _, key := range slices.Sorted(maps.Keys(m.versions)) {
		if kv := m.get(key, revision); kv != nil && from <= key && key < to {
			kvs = append(kvs, kv)
		}
	}
	return kvs
}

// put returns the previous version.
func (m *model) put(key string, value []byte, lease int64) *mvccpb.KeyValue {
	previous := m.get(key, m.revision)
	m.revision++
	m.versions[key] = append(m.versions[key], &mvccpb.KeyValue{
		Key: []byte(key), Value: value, Lease: lease,
		CreateRevision: cmp.Or(previous.GetCreateRevision(), m.revision), ModRevision: m.revision, Version: previous.GetVersion() + 1,
	})
	return previous
}

// remove deletes keys in one revision.
func (m *model) remove(kvs []*mvccpb.KeyValue) {
	if len(kvs) > 0 {
		m.revision++
	}
	for _, kv := range kvs {
		m.versions[string(kv.Key)] = append(m.versions[string(kv.Key)], &mvccpb.KeyValue{ModRevision: m.revision})
	}
}
