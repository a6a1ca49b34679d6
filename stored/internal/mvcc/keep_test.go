package mvcc_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// compareWithRows returns an error if a list or a count of the current revision differs from the row store.
func compareWithRows(s *mvcc.State) error {
	view := s.View()
	var want kv.Ranged
	err := mvcc.StoredAscend(s.Rows, nil, nil, view.Stamp, func(it *keyspace.Item) bool {
		want.Items = append(want.Items, *it)
		want.Count++
		return true
	})
	if err != nil {
		return err
	}
	got, err := kv.Range(s.At(view.Revision), &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, kv.Limits{})
	if err != nil {
		return err
	}
	got.Count, err = s.At(view.Revision).Count([]byte{0}, nil)
	if err == nil && string(got.AppendBody(nil)) != string(want.AppendBody(nil)) {
		return fmt.Errorf("revision %d differs from its rows: %d keys, counted %d, want %d", view.Revision, len(got.Items), got.Count, want.Count)
	}
	return err
}

func TestReadsStayRightWhileTheOrderGoesAndReturns(t *testing.T) {
	sizes := keyspace.Config{BudgetBytes: 8 << 10, BorrowedBytes: 32 << 10, ValueCacheBytes: 8 << 10, RecentMax: 50}
	s := applytest.LoadWith(t, rowstoretest.Memory(t).WithDefaultSizes().Open(t), sizes)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.Keep(ctx, slog.New(slog.DiscardHandler)) })
	group.Go(func() (err error) {
		for err == nil && ctx.Err() == nil {
			err = compareWithRows(s.State)
		}
		return err
	})
	churn := func() {
		s.Apply(storetest.Put(fmt.Sprint("a", rand.IntN(300)), strings.Repeat(fmt.Sprint(rand.Int()), rand.IntN(9))))
		s.Apply(storetest.Delete(fmt.Sprint("a", rand.IntN(300)), ""))
	}
	for range 5 {
		for i := range 600 {
			s.Apply(storetest.Put(fmt.Sprint("z", i), "v"))
			churn()
		}
		if !s.Keyspace.Partial() {
			t.Error("all keys fit")
		}
		s.Apply(storetest.Delete("z", "{"))
		for !s.Keyspace.Complete() && ctx.Err() == nil {
			churn()
		}
	}
	cancel()
	err := group.Wait()
	if err == nil {
		err = compareWithRows(s.State)
	}
	if err != nil || !s.Keyspace.Complete() {
		t.Errorf("Complete = %t, error %v", s.Keyspace.Complete(), err)
	}
}
