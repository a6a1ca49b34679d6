package stored_test

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/offline"
)

func sameKeys(t *testing.T, what string, got, want []*mvccpb.KeyValue) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		t.Fatalf("%s: got %.500s, want %.500s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func importedKeys(t *testing.T, i *offline.Import) (all []*mvccpb.KeyValue) {
	t.Helper()
	noError(t, i.Each(func(item *mvccpb.KeyValue) error {
		got, err := i.Get(item.Key)
		all = append(all, got)
		sameKeys(t, "Get", all[len(all)-1:], []*mvccpb.KeyValue{item})
		return err
	}))
	return all
}

// read sends one request to a store that has applied the log.
func (c *cluster) read(client storepb.StoreClient, kind storepb.ReadRequest_Kind, request, response proto.Message) {
	c.t.Helper()
	c.revision(client)
	stream, err := client.Read(c.ctx)
	noError(c.t, err)
	body, err := proto.Marshal(request)
	noError(c.t, err)
	noError(c.t, stream.Send(&storepb.ReadBatch{Reads: []*storepb.ReadRequest{{Kind: kind, Body: body}}}))
	results, err := stream.Recv()
	noError(c.t, errors.Join(err, stream.CloseSend()))
	if failure := results.Results[0].Error; failure != "" {
		c.t.Fatalf("%v: %s", request, failure)
	}
	noError(c.t, proto.Unmarshal(results.Results[0].Body, response))
}

// checkImported compares the ranges, the events and the leases of a store with its source.
func (c *cluster) checkImported(t *testing.T, client storepb.StoreClient, h etcdHistory, compact, last int64) {
	t.Helper()
	for _, revision := range []int64{compact, (compact + last) / 2, last} {
		var got etcdserverpb.RangeResponse
		c.read(client, storepb.ReadRequest_RANGE, &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision}, &got)
		sameKeys(t, fmt.Sprint("range at ", revision), got.Kvs, h.at(revision))
	}
	c.checkEvents(t, client, h, compact+1, last)
	for id := int64(1); id <= sourceLeases; id++ {
		var want [][]byte
		for _, item := range h.at(last) {
			if item.Lease == id {
				want = append(want, item.Key)
			}
		}
		var got etcdserverpb.LeaseTimeToLiveResponse
		c.read(client, storepb.ReadRequest_LEASE, &etcdserverpb.LeaseTimeToLiveRequest{ID: id, Keys: true}, &got)
		if got.GrantedTTL != 100+id || !slices.EqualFunc(got.Keys, want, bytes.Equal) {
			t.Errorf("lease %d has TTL %d and the keys %.20q, want %.20q", id, got.GrantedTTL, got.Keys, want)
		}
	}
}

// checkEvents expects the last event of each key in a revision, in the place of the key's first event.
func (c *cluster) checkEvents(t *testing.T, client storepb.StoreClient, h etcdHistory, from, to int64) {
	t.Helper()
	var got, want []*mvccpb.KeyValue
	for _, events := range h[from-2 : to-1] {
		start := len(want)
		for _, e := range events {
			if n := slices.IndexFunc(want[start:], func(k *mvccpb.KeyValue) bool { return bytes.Equal(k.Key, e.Kv.Key) }); n >= 0 {
				want[start+n] = e.Kv
			} else {
				want = append(want, e.Kv)
			}
		}
	}
	stream, err := client.History(c.ctx, &storepb.HistoryRequest{Key: []byte{0}, RangeEnd: []byte{0}, From: from, To: to})
	noError(t, err)
	for chunk, err := stream.Recv(); !errors.Is(err, io.EOF); chunk, err = stream.Recv() {
		noError(t, err)
		for _, r := range chunk.Revisions {
			for _, e := range r.Events {
				got = append(got, &mvccpb.KeyValue{})
				noError(t, proto.Unmarshal(e.Kv, got[len(got)-1]))
			}
		}
	}
	sameKeys(t, "events", got, want)
}

func TestImportKeepsKeysHistoryAndLeases(t *testing.T) {
	t.Parallel()
	const last = 120
	h := randomHistory(last)
	for name, c := range map[string]struct {
		base      etcdSnapshot
		prepareAt int64
	}{
		"empty snapshot":        {etcdSnapshot{revision: 1}, 1},
		"prepared halfway":      {etcdSnapshot{revision: 50, compact: 30}, 80},
		"compacted at the base": {etcdSnapshot{revision: 50, compact: 50}, last},
	} {
		t.Run(name, func(t *testing.T) {
			i, dir := h.open(t, c.base)
			for _, revision := range []int64{c.prepareAt, last} {
				h.apply(t, i, revision)
				sameKeys(t, "Each", importedKeys(t, i), h.at(revision))
				noError(t, i.Prepare())
			}
			if item, err := i.Get([]byte("missing")); item != nil || err != nil {
				t.Errorf("a missing key returned %v, %v", item, err)
			}
			if info := finish(t, i, offline.FinishOptions{}); info.Revision != last || info.Keys != int64(len(h.at(last))) || info.Leases != sourceLeases {
				t.Errorf("finished with %+v", info)
			}
			_, err := offline.Verify(dir, stored.EnginePebble, discard, nil)
			noError(t, err)

			// The store and its own snapshot must both equal the source.
			again := offline.RestoreConfig{File: filepath.Join(t.TempDir(), "saved.db"), DataDir: t.TempDir(), Engine: stored.EnginePebble, Epoch: 2}
			_, err = offline.SaveSnapshot(dir, stored.EnginePebble, again.File, nil, discard, nil)
			noError(t, err)
			_, err = offline.Restore(again, discard, nil)
			noError(t, err)
			cl := newImportedCluster(t)
			for _, dir := range []string{dir, again.DataDir} {
				cl.checkImported(t, cl.start(dir, config(stored.EnginePebble, dir)).client, h, max(c.base.compact, 1), last)
			}
		})
	}
}

func TestImportContinuesAPlaceholderAndBumps(t *testing.T) {
	h := randomHistory(10)
	file := h.snapshot(t, etcdSnapshot{revision: 10, compact: 1000, bumpTo: 1000})
	i, dir := openImport(t, offline.RestoreConfig{File: file, Engine: stored.EngineBadger, Bump: 500})
	e := put("next", 1001, 0)
	noError(t, i.Apply(1001, []*mvccpb.Event{e}))
	if info := finish(t, i, offline.FinishOptions{}); info.Revision != 1501 {
		t.Errorf("finished with %+v", info)
	}
	c := newImportedCluster(t)
	client := c.start("store", config(stored.EngineBadger, dir)).client
	var got etcdserverpb.RangeResponse
	c.read(client, storepb.ReadRequest_RANGE, &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, &got)
	sameKeys(t, "range", got.Kvs, append(h.at(10), e.Kv))
	if s := c.status(client); s.Revision != 1501 || s.CompactRevision != 1501 {
		t.Errorf("status %v", s)
	}
}

func TestSharedImportsFormOneCluster(t *testing.T) {
	const compact, last = 70, 120
	h, c := randomHistory(last), newImportedCluster(t)
	agreed := h.snapshot(t, etcdSnapshot{password: []byte("agreed")})
	var clients []storepb.StoreClient
	var digests []string
	for n, base := range []etcdSnapshot{{revision: 1}, {revision: 60, compact: 20, remaining: 7}, {revision: 100, compact: compact, remaining: 9}} {
		base.password = fmt.Append(nil, "salt ", n)
		i, dir := h.open(t, base)
		h.apply(t, i, base.revision+10)
		noError(t, i.Prepare())
		h.apply(t, i, last)
		noError(t, i.ReplaceAuth(agreed))
		digests = append(digests, finish(t, i, offline.FinishOptions{Shared: true, Compact: compact}).Digest)
		clients = append(clients, c.start(fmt.Sprint(n), config(stored.EnginePebble, dir)).client)
		c.checkImported(t, clients[n], h, compact, last)
		_, err := clients[n].WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: compact})
		noError(t, err)
	}
	// The chained hash takes in the meta row at a revoke, and the revoke deletes the attached keys.
	s := storetest.OpenSession(t, c.ctx, c.log, clients[0], &logpb.SessionOpen{Nonce: []byte("n")})
	if o := s.Do(storetest.Command(logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: 1})); o.Error != "" {
		t.Fatal(o.Error)
	}
	// etcd has dropped the deletes at the compact revision from the last snapshot only.
	rows := func(client storepb.StoreClient) []string {
		return slices.DeleteFunc(c.rows(client), func(r string) bool {
			return strings.HasSuffix(r, fmt.Sprintf(`@%d=""`, compact)) || r[1] == 'h' && strings.Contains(r, fmt.Sprintf(`"@%d=`, compact))
		})
	}
	for n, client := range clients {
		if got := c.revision(client); got != last+1 || digests[n] != digests[0] || !slices.Equal(rows(client), rows(clients[0])) {
			t.Errorf("store %d differs: revision %d, digests %v", n, got, digests)
		}
		c.sameHash(clients[0], client)
	}
}

func TestImportDigestShowsEveryDifference(t *testing.T) {
	h := randomHistory(10)
	file := h.snapshot(t, etcdSnapshot{revision: 10, password: []byte("a")})
	otherPassword := h.snapshot(t, etcdSnapshot{password: []byte("b")})
	type variant struct {
		key, value string
		change     func(*offline.Import)
	}
	for _, shared := range []bool{false, true} {
		run := func(v variant) (digest, dir string) {
			i, dir := openImport(t, offline.RestoreConfig{File: file, Engine: stored.EnginePebble})
			e := put(cmp.Or(v.key, "a"), 11, 0)
			e.Kv.Value = []byte(cmp.Or(v.value, "1"))
			noError(t, i.Apply(11, []*mvccpb.Event{e}))
			if v.change != nil {
				v.change(i)
			}
			return finish(t, i, offline.FinishOptions{Shared: shared}).Digest, dir
		}
		base, dir := run(variant{})
		c := newImportedCluster(t)
		client := c.start("base", config(stored.EnginePebble, dir)).client
		c.revision(client)
		if hash, err := client.Hash(c.ctx, &storepb.HashRequest{ChainOnly: true}); err != nil || fmt.Sprintf("%016x", hash.Chain) != base[:16] {
			t.Errorf("the store's hash is %v, %v, and its digest is %s", hash, err, base)
		}
		if again, dir := run(variant{}); again != base || !slices.Equal(c.rows(client), c.rows(c.start("again", config(stored.EnginePebble, dir)).client)) {
			t.Errorf("shared %t: equal imports differ", shared)
		}
		variants := map[string]variant{
			"key":      {key: "b"},
			"size":     {value: "22"},
			"lease":    {change: func(i *offline.Import) { i.Grant(1, 5) }},
			"password": {change: func(i *offline.Import) { noError(t, i.ReplaceAuth(otherPassword)) }},
		}
		if !shared {
			variants = map[string]variant{"value": {value: "2"}, "lease": variants["lease"]}
		}
		for name, v := range variants {
			if got, _ := run(v); got == base {
				t.Errorf("shared %t: another %s has the same digest", shared, name)
			}
		}
	}
}

func TestImportKeepsLeasesThatHaveKeys(t *testing.T) {
	i, dir := etcdHistory{}.open(t, etcdSnapshot{})
	noError(t, i.Apply(2, []*mvccpb.Event{put("revoked", 2, 1), put("unknown", 2, 8)}))
	i.Revoke(1)
	i.Revoke(2)
	i.Grant(9, 30)
	if got := i.Leases(); !slices.Equal(got, []int64{3, 9}) {
		t.Errorf("granted leases: %v", got)
	}
	if info := finish(t, i, offline.FinishOptions{}); info.Leases != 4 {
		t.Errorf("finished with %+v", info)
	}
	c := newImportedCluster(t)
	client := c.start("store", config(stored.EnginePebble, dir)).client
	for id, want := range map[int64]int64{1: 101, 3: 103, 8: etcdfile.FallbackTTL, 9: 30} {
		var got etcdserverpb.LeaseTimeToLiveResponse
		if c.read(client, storepb.ReadRequest_LEASE, &etcdserverpb.LeaseTimeToLiveRequest{ID: id}, &got); got.GrantedTTL != want {
			t.Errorf("lease %d has TTL %d, want %d", id, got.GrantedTTL, want)
		}
	}
}

func TestImportRefusesBadInputAndContinues(t *testing.T) {
	h := randomHistory(10)
	i, _ := h.open(t, etcdSnapshot{revision: 9, compact: 5, password: []byte{}})
	refused := func(want string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	finishError := func(compact int64) error {
		_, err := i.Finish(offline.FinishOptions{Shared: true, Compact: compact})
		return err
	}
	refused("the next revision is 10", i.Apply(11, []*mvccpb.Event{put("a", 11, 0)}))
	refused("no events", i.Apply(10, nil))
	refused("no key", i.Apply(10, []*mvccpb.Event{put("a", 10, 0), nil}))
	refused("mod revision 9", i.Apply(10, []*mvccpb.Event{put("a", 10, 0), put("b", 9, 0)}))
	refused("no such file", i.ReplaceAuth(filepath.Join(t.TempDir(), "missing")))
	refused("below the snapshot's compact revision", finishError(4))
	refused("above the imported revision", finishError(10))
	h.apply(t, i, 10)
	sameKeys(t, "Each", importedKeys(t, i), h.at(10))
	noError(t, finishError(5)) // although no user has a password
	refused("already finished", i.Apply(11, []*mvccpb.Event{put("a", 11, 0)}))
}

func TestUnfinishedImportNeverStarts(t *testing.T) {
	i, dir := etcdHistory{}.open(t, etcdSnapshot{})
	if err := stored.DirLayout().Check(dir); err == nil {
		t.Error("a store would accept the directory of an unfinished import")
	}
	noError(t, i.Close())
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory still exists after Close: %v", err)
	}
	if _, err := i.Finish(offline.FinishOptions{}); err == nil {
		t.Error("Finish succeeded after Close")
	}
}

// The restore meets the page after it has begun to write.
func TestCorruptPageLeavesNoStore(t *testing.T) {
	file, dir := randomHistory(200).snapshot(t, etcdSnapshot{revision: 200}), filepath.Join(t.TempDir(), "store")
	raw, err := os.ReadFile(file)
	noError(t, err)
	page := bytes.Index(raw, revisionKey(20, 0)) / os.Getpagesize() * os.Getpagesize()
	clear(raw[page:][:os.Getpagesize()])
	noError(t, os.WriteFile(file, raw[:len(raw)-sha256.Size], 0o600))
	began := false
	restore := offline.RestoreConfig{File: file, Unchecked: true, DataDir: dir, Engine: stored.EnginePebble, Epoch: 2}
	_, err = offline.Restore(restore, discard, func(step string, _, _ int64) { began = began || step == "restoring" })
	if !began || err == nil || !strings.Contains(err.Error(), "not an intact etcd snapshot") {
		t.Errorf("the restore began: %t, and returned %v", began, err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory still exists: %v", err)
	}
}

// Members that restore one snapshot with different releases must pass the comparison of their hashes.
func TestRestoreKeepsTheHashOfTheFirstRelease(t *testing.T) {
	file := randomHistory(10).snapshot(t, etcdSnapshot{revision: 10})
	info, err := offline.InspectSnapshot(file, true, nil)
	noError(t, err)
	for bump, want := range map[int64]uint64{0: 0, 1000: binary.BigEndian.Uint64(info.Sum)} {
		dir := t.TempDir()
		restore := offline.RestoreConfig{File: file, Unchecked: true, DataDir: dir, Engine: stored.EnginePebble, Epoch: 2, Bump: bump}
		_, err := offline.Restore(restore, discard, nil)
		noError(t, err)
		c := newImportedCluster(t)
		client := c.start("restored", config(stored.EnginePebble, dir)).client
		c.revision(client)
		if hash, err := client.Hash(c.ctx, &storepb.HashRequest{ChainOnly: true}); err != nil || hash.Chain != want {
			t.Errorf("bump %d: got %v, %v, want the chained hash %d", bump, hash, err, want)
		}
	}
}
