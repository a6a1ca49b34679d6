package migrate

import (
	"bytes"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestPagesCoverTheKeysWithoutGaps(t *testing.T) {
	var kvs []*mvccpb.KeyValue
	for i := range pageKeysMax + 10 {
		kvs = append(kvs, &mvccpb.KeyValue{Key: fmt.Appendf(nil, "%05d", i)})
	}
	kvs[4].Value = make([]byte, pageBytesMax)
	pages, err := paginate(func(f func(*mvccpb.KeyValue) error) error {
		for _, kv := range kvs {
			if err := f(kv); err != nil {
				return err
			}
		}
		return nil
	}, "00002")
	if err != nil || len(pages) != 3 {
		t.Fatalf("got %d pages and %v, want 3 pages", len(pages), err)
	}
	bounds := []int{2, 5, 5 + pageKeysMax, len(kvs)}
	for i, p := range pages {
		want, end := kvs[bounds[i]:bounds[i+1]], noBound
		if i+1 < len(pages) {
			end = pages[i+1].start
		}
		if p.start != string(want[0].Key) || p.end != end || p.keys != int64(len(want)) || !bytes.Equal(p.digest, digestOf(want...)) {
			t.Errorf("page %d is %+v, want the keys %d to %d", i, p, bounds[i], bounds[i+1])
		}
	}
}

func TestDigestCoversEveryField(t *testing.T) {
	seen := map[string]bool{}
	for _, kv := range []*mvccpb.KeyValue{
		nil, {}, {Key: []byte("a")}, {Value: []byte("a")}, {Value: []byte("b")}, {CreateRevision: 1}, {ModRevision: 1}, {Version: 1}, {Lease: 1},
	} {
		digest := string(digestOf(kv))
		if seen[digest] {
			t.Errorf("%v has the digest of another key", kv)
		}
		seen[digest] = true
	}
}
