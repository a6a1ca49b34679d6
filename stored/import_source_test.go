package stored_test

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

var discard = slog.New(slog.DiscardHandler)

// sourceLeases is the number of leases of an etcdHistory. Their IDs start at 1, and each TTL is 100 + ID.
const sourceLeases = 3

// etcdHistory holds the events of each revision of a simulated etcd, from revision 2 on.
type etcdHistory [][]*mvccpb.Event

// randomHistory has transactions that change a key several times, and a key that is too long for the index.
func randomHistory(last int64) (h etcdHistory) {
	random, live := rand.New(rand.NewPCG(1, 2)), map[string]*mvccpb.KeyValue{}
	for revision := int64(2); revision <= last; revision++ {
		var events []*mvccpb.Event
		for range []int{1, 1, 3, 20}[random.IntN(4)] {
			key := fmt.Sprint("key", random.IntN(40))
			if random.IntN(200) == 0 {
				key = strings.Repeat("long", 17_000)
			}
			e := put(key, revision, random.Int64N(sourceLeases+1))
			e.Kv.Value = fmt.Append(nil, random.IntN(100_000))
			old := live[key]
			if live[key] = e.Kv; old != nil {
				e.Kv.CreateRevision, e.Kv.Version = old.CreateRevision, old.Version+1
			}
			if old != nil && random.IntN(3) == 0 {
				e = &mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: old.Key, ModRevision: revision}}
				delete(live, key)
			}
			events = append(events, e)
		}
		h = append(h, events)
	}
	return h
}

func put(key string, revision, lease int64) *mvccpb.Event {
	return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), CreateRevision: revision, ModRevision: revision, Version: 1, Lease: lease}}
}

// at returns the keys at a revision, in order.
func (h etcdHistory) at(revision int64) (all []*mvccpb.KeyValue) {
	live := map[string]*mvccpb.KeyValue{}
	for _, e := range slices.Concat(h[:revision-1]...) {
		if live[string(e.Kv.Key)] = e.Kv; e.Type == mvccpb.DELETE {
			delete(live, string(e.Kv.Key))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(live)) {
		all = append(all, live[key])
	}
	return all
}

// apply brings an import to a revision.
func (h etcdHistory) apply(t testing.TB, i *offline.Import, to int64) {
	t.Helper()
	for revision := i.Revision() + 1; revision <= to; revision++ {
		noError(t, i.Apply(revision, h[revision-2]))
	}
}

// etcdSnapshot describes the snapshot of one member.
type etcdSnapshot struct {
	revision, compact int64
	// bumpTo adds the placeholder that `etcdutl snapshot restore --bump-revision` writes.
	bumpTo    int64
	remaining int64 // of the leases
	// password enables authentication if it is not nil.
	password []byte
}

func revisionKey(main, sub int64) []byte {
	return binary.BigEndian.AppendUint64(append(binary.BigEndian.AppendUint64(nil, uint64(main)), '_'), uint64(sub))
}

// snapshot writes a file as etcd 3.4.23 does, which drops the deletes at the compact revision.
func (h etcdHistory) snapshot(t testing.TB, s etcdSnapshot) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "snapshot.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	noError(t, err)
	noError(t, db.Update(func(tx *bbolt.Tx) error {
		for _, name := range []string{"key", "meta", "lease", "auth", "authUsers", "authRoles"} {
			_, err := tx.CreateBucket([]byte(name))
			noError(t, err)
		}
		h.writeBuckets(t, s, func(bucket string, key, value []byte) { noError(t, tx.Bucket([]byte(bucket)).Put(key, value)) })
		return nil
	}))
	raw, err := os.ReadFile(path)
	noError(t, errors.Join(err, db.Close()))
	sum := sha256.Sum256(raw)
	noError(t, os.WriteFile(path, append(raw, sum[:]...), 0o600))
	return path
}

func (h etcdHistory) writeBuckets(t testing.TB, s etcdSnapshot, write func(bucket string, key, value []byte)) {
	encode := func(m proto.Message) []byte {
		b, err := proto.Marshal(m)
		noError(t, err)
		return b
	}
	kept := h.at(max(1, min(s.compact, s.revision)))
	for revision := int64(2); revision <= s.revision; revision++ {
		for sub, e := range h[revision-2] {
			switch key := revisionKey(revision, int64(sub)); {
			case revision <= s.compact && !slices.Contains(kept, e.Kv):
			case e.Type == mvccpb.DELETE:
				write("key", append(key, 't'), encode(&mvccpb.KeyValue{Key: e.Kv.Key}))
			default:
				write("key", key, encode(e.Kv))
			}
		}
	}
	if s.bumpTo > 0 {
		write("key", revisionKey(s.bumpTo, 0), []byte{})
	}
	if s.compact > 0 {
		write("meta", []byte("finishedCompactRev"), revisionKey(s.compact, 0))
	}
	for id := byte(1); id <= sourceLeases; id++ {
		write("lease", binary.BigEndian.AppendUint64(nil, uint64(id)), []byte{1 << 3, id, 2 << 3, 100 + id, 3 << 3, byte(s.remaining)})
	}
	if s.password != nil {
		write("auth", []byte("authEnabled"), []byte{1})
		write("authUsers", []byte("root"), encode(&authpb.User{Name: []byte("root"), Password: s.password, Roles: []string{"root"}}))
	}
}

// open starts an import of a snapshot into a new directory.
func (h etcdHistory) open(t testing.TB, s etcdSnapshot) (*offline.Import, string) {
	t.Helper()
	return openImport(t, offline.RestoreConfig{File: h.snapshot(t, s), Engine: stored.EnginePebble})
}

func openImport(t testing.TB, c offline.RestoreConfig) (i *offline.Import, dir string) {
	t.Helper()
	c.DataDir, c.Epoch = filepath.Join(t.TempDir(), "store"), 2
	i, err := offline.OpenImport(c, discard, nil)
	noError(t, err)
	t.Cleanup(func() { noError(t, i.Close()) })
	return i, c.DataDir
}

func finish(t testing.TB, i *offline.Import, o offline.FinishOptions) offline.ImportInfo {
	t.Helper()
	info, err := i.Finish(o)
	noError(t, err)
	return info
}

// newImportedCluster returns a cluster whose log continues the stores of openImport.
func newImportedCluster(t testing.TB) *cluster {
	c := newCluster(t)
	c.log.SetEpoch(2)
	return c
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
