package usage

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// model has the retained events of each key, oldest first.
type model map[string][]*buspb.Event

func (m model) compact() {
	for key, events := range m {
		if m[key] = events[len(events)-1:]; m[key][0].Delete {
			delete(m, key)
		}
	}
}

func (m model) check(t *testing.T, got *space) {
	t.Helper()
	want := &space{Name: got.Name, Children: got.Children, OmittedChildren: got.OmittedChildren}
	for key, events := range m {
		if !strings.HasPrefix(key, string(got.Name)) {
			continue
		}
		for i, e := range events {
			switch want.Versions++; {
			case e.Delete:
				want.HistoryBytes += int64(min(len(key), nameBytesMax))
			case i < len(events)-1:
				want.HistoryBytes += int64(len(e.Kv))
			default:
				want.Keys, want.LiveBytes = want.Keys+1, want.LiveBytes+int64(len(e.Kv))
			}
		}
	}
	if !proto.Equal(got, want) {
		t.Fatalf("got %.200v, want %.200v", got, want)
	}
	for _, child := range got.Children {
		m.check(t, child)
	}
}

func TestCountAgreesWithTheEvents(t *testing.T) {
	s, m, random := applytest.Load(t, rowstoretest.Memory(t).Open(t)), model{}, rand.New(rand.NewPCG(1, 2))
	parts := []string{"/", "a/", "a", "b/", "\xff", "\x00", strings.Repeat("l", 2000)}
	part := func() string { return parts[random.IntN(len(parts))] }
	for round := range 12 {
		view := s.View()
		var later []*buspb.Revision
		for range 400 {
			key := part() + part() + part()
			command := storetest.Put(key, strings.Repeat("v", random.IntN(100)))
			if random.IntN(4) == 0 {
				command = storetest.Delete(key, "")
			}
			later = append(later, s.Apply(command).Revisions...)
		}
		for _, prefix := range []string{"", "a", "a/", "\xff\xff", "none"} {
			r, err := Count(t.Context(), s.State, view, &gatewaypb.UsageRequest{Prefix: []byte(prefix), Depth: 3, Limit: 3})
			if err != nil || prefix == "" && (r.Total.Keys != view.Keys || r.Total.LiveBytes != view.LiveBytes) {
				t.Fatalf("got %.200v, %v, for %+v", r, err, view.Meta)
			}
			m.check(t, r.Total)
		}
		for _, revision := range later {
			e := revision.Events[0]
			m[string(e.Key)] = append(m[string(e.Key)], e)
		}
		if round%3 == 2 {
			s.Apply(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: s.View().Revision}))
			m.compact()
		} else if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestALargeTreeKeepsOnlyItsLargestParts(t *testing.T) {
	const keys, largest = 60_000, 31_234
	padding := strings.Repeat("p", nameBytesMax-9)
	tree := newTree(nil, depthMax, limitMax)
	for i := range int64(keys) {
		key := &space{Name: fmt.Appendf(nil, "%s%03d/%02d/key", padding, i/100, i%100), Keys: 1, LiveBytes: 1 + i*7919%keys, Versions: 2}
		if i == largest {
			key.LiveBytes, key.Versions = 1<<40, 9
		}
		tree.add(key)
	}
	r := tree.finish()
	if size := proto.Size(r); size > 4<<20 || r.Total.Keys != keys || r.Total.OmittedChildren != keys/100-limitMax {
		t.Errorf("the report has %d bytes, counts %d keys and omits %d prefixes", size, r.Total.Keys, r.Total.OmittedChildren)
	}
	for _, child := range r.Total.Children {
		if n := int64(len(child.Children)) + child.OmittedChildren; n != 100 {
			t.Fatalf("a prefix accounts for %d of 100 children", n)
		}
	}
	got := fmt.Sprintf("%s %s %s", r.Total.Children[0].Children[0].Name, r.LargestKeys[0].Name, r.MostVersions[0].Name)
	if got = strings.ReplaceAll(got, padding, ""); got != "312/34/ 312/34/ke… 312/34/ke…" {
		t.Errorf("the first rows are %s", got)
	}
}
