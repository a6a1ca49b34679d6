package backup

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// version is everything that a restore must keep of a key.
type version struct {
	key                 string
	valueBytes          int
	valueHash           [sha256.Size]byte
	create, mod, number int64
	lease               clientv3.LeaseID
}

func (v version) String() string {
	return fmt.Sprintf("%q = %d bytes with hash %x, create %d, mod %d, version %d, lease %x",
		v.key, v.valueBytes, v.valueHash[:4], v.create, v.mod, v.number, v.lease)
}

// lease is a lease that the source has granted.
type lease struct {
	ttl int64
	// observable is true if the lease still had a key when the backup had caught up. The backup could then ask
	// the source for the TTL. Other leases may have ended before the backup saw their first key.
	observable bool
}

// model is the history of a source.
type model struct {
	keys        map[int64][]version // by revision
	last        int64
	leases      map[clientv3.LeaseID]*lease
	live        []clientv3.LeaseID // the leases with a long TTL that are not revoked
	compactions []int64
}

func newModel() *model {
	return &model{keys: map[int64][]version{}, leases: map[clientv3.LeaseID]*lease{}}
}

func (m *model) clone() *model {
	return &model{maps.Clone(m.keys), m.last, maps.Clone(m.leases), slices.Clone(m.live), slices.Clone(m.compactions)}
}

func (m *model) noteStored(revision int64) {
	for _, v := range m.keys[revision] {
		if slices.Contains(m.live, v.lease) {
			m.leases[v.lease].observable = true
		}
	}
}

// compactedUpTo returns the highest compaction that is not above a revision.
func (m *model) compactedUpTo(revision int64) int64 {
	highest := int64(1)
	for _, c := range m.compactions {
		if c <= revision {
			highest = max(highest, c)
		}
	}
	return highest
}

// record adds the source's new revisions to the model, and returns the last one.
func (f *fixture) record() int64 {
	f.t.Helper()
	for current := f.revision(f.client); f.model.last < current; {
		f.model.last++
		f.model.keys[f.model.last] = f.readKeys(f.client, f.model.last)
	}
	return f.model.last
}

func (f *fixture) revision(client *clientv3.Client) int64 {
	f.t.Helper()
	resp, err := client.Get(f.ctx, "revision", clientv3.WithCountOnly())
	f.must(err)
	return resp.Header.Revision
}

func (f *fixture) readKeys(client *clientv3.Client, revision int64) (all []version) {
	f.t.Helper()
	resp, err := client.Get(f.ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
	if err != nil {
		f.t.Fatalf("reading revision %d: %v", revision, err)
	}
	for _, kv := range resp.Kvs {
		all = append(all, version{
			string(kv.Key), len(kv.Value), sha256.Sum256(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, clientv3.LeaseID(kv.Lease),
		})
	}
	return all
}
