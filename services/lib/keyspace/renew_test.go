package keyspace

import (
	"fmt"
	"strings"
	"testing"
)

// borrowing returns a complete keyspace with room for 100 keys of 6 bytes, and for 900 more while all keys fit.
func borrowing() *Keyspace {
	const key = entryBytes + 6
	k := New(Config{BudgetBytes: 100 * key, BorrowedBytes: 900 * key, ValueCacheBytes: 1 << 10})
	k.Begin().Commit(1)
	k.Filled(1)
	return k
}

// maintain does what a store does after a write: it calls Renew if the keyspace asks for it.
func maintain(k *Keyspace) {
	k.Committed(k.Revision())
	select {
	case <-k.Crowded():
		k.Renew()
	default:
	}
}

func TestOrderReturnsWhenTheKeysFitAgain(t *testing.T) {
	for name, excess := range map[string]func(*Keyspace) batch{
		"many keys": func(k *Keyspace) batch { return putBatch(k, "z", 5000) },
		"long keys": func(k *Keyspace) batch { return putBatch(k, strings.Repeat("z", 10_000), 10) },
	} {
		t.Run(name, func(t *testing.T) {
			k := borrowing()
			kept := putBatch(k, "a", 700)
			margin := putBatch(k, "b", 300)
			maintain(k)
			if !k.Complete() {
				t.Fatal("the keys do not use the borrowed memory")
			}
			extra := excess(k)
			maintain(k)
			if !k.Partial() || len(k.mu.items.slabs) > 0 || k.mu.budget != k.config.BudgetBytes {
				t.Fatalf("too many keys leave %d slabs and a budget of %d", len(k.mu.items.slabs), k.mu.budget)
			}
			extra.delete(k)
			maintain(k)
			if !k.Settled() {
				t.Fatal("a keyspace at its limit warms up again")
			}
			margin.delete(k)
			maintain(k)
			now := k.Revision()
			n := k.Count(nil, nil, 0).N
			if k.Settled() || n != int64(len(kept)) {
				t.Fatalf("after the deletes: Settled = %t, with %d keys", k.Settled(), n)
			}
			outdated := k.Fill(margin, now-1) || k.Filled(now-1)
			if outdated {
				t.Fatal("the warm-up accepts a revision from before its start")
			}
			k.Fill(kept, now)
			k.Filled(now)
			if !k.Complete() {
				t.Error("the order has not returned")
			}
		})
	}
}

func TestShortLivedKeysCauseNoWarmUp(t *testing.T) {
	for _, filled := range []bool{true, false} {
		k := borrowing()
		putBatch(k, "a", 500)
		k.mu.filled = filled
		for i := range 100 {
			putBatch(k, fmt.Sprint("job", i), 50).delete(k)
			if k.Partial() { // a warm-up needs the entries of the keys deleted since its last read
				k.Filled(k.Revision())
			}
			maintain(k)
		}
		if k.Complete() != filled || k.mu.began != 0 {
			t.Errorf("filled = %t: Complete = %t, and a warm-up began at revision %d", filled, k.Complete(), k.mu.began)
		}
	}
}

func TestShortLivedKeysDoNotDisturbAWarmUp(t *testing.T) {
	for _, recentMax := range []int{1, RecentMaxDefault} {
		k := borrowing()
		k.config.RecentMax = recentMax
		k.Reset()
		k.Begin().Commit(1)
		for i, it := range putBatch(New(Config{}), "a", 500) {
			at := k.Revision()
			putBatch(k, fmt.Sprint("job", i), 50).delete(k)
			maintain(k)
			accepted := k.Fill([]Item{it}, at)
			if !accepted || k.Partial() {
				t.Fatalf("RecentMax %d, read %d: accepted = %t and Partial = %t", recentMax, i, accepted, k.Partial())
			}
		}
	}
}

func TestWarmUpDoesNotReviveAForgottenKey(t *testing.T) {
	k := New(Config{RecentMax: 1})
	read := putBatch(k, "a", 1)
	at := k.Revision()
	read.delete(k)
	putBatch(k, "b", 2)
	k.Fill(read, at)
	it, _, _ := k.Get(read[0].Key)
	if it.Exists() {
		t.Error("the deleted key exists")
	}
}

func TestKeyDeletedTwiceInOneRevisionIsForgottenOnce(t *testing.T) {
	k := New(Config{RecentMax: 3})
	k.Filled(0)
	key := putBatch(k, "a", 1)[0].Key
	w := k.Begin()
	w.Delete(key, 2)
	w.Put(Item{Key: key, Create: 2, Mod: 2, Version: 1})
	w.Delete(key, 2)
	w.Commit(2)
	putBatch(k, "b", 3)
	want := 3 * Cost(6, 256)
	if k.Bytes() != want {
		t.Errorf("Bytes = %d, want %d", k.Bytes(), want)
	}
}

func TestFailedWarmUpIsNotRepeated(t *testing.T) {
	k := borrowing()
	short := putBatch(k, "a", 2000)
	long := putBatch(k, strings.Repeat("z", 10_000), 20)
	k.mu.needed = 0 // as after a start, which knows only the number of keys
	short.delete(k)
	maintain(k)
	if k.Settled() {
		t.Fatal("no warm-up has begun")
	}
	k.Fill(long, k.Revision())
	maintain(k)
	maintain(k)
	if !k.Partial() || !k.Settled() {
		t.Errorf("Partial = %t and Settled = %t", k.Partial(), k.Settled())
	}
}

func TestRenewContinuesAnUnfinishedCount(t *testing.T) {
	stored := putBatch(New(Config{}), "a", 2000)
	k := borrowing()
	k.Reset()
	k.Begin().Commit(1)
	k.Expect(int64(len(stored)))
	k.Fill(stored[:10], 1)
	maintain(k)
	if !k.Partial() || string(k.Cursor()) != string(stored[9].Key)+"\x00" {
		t.Errorf("Partial = %t, with the cursor %q", k.Partial(), k.Cursor())
	}
}

func TestRenewWaitsForTheSourceAndForTheEndOfACommand(t *testing.T) {
	k := borrowing()
	items := putBatch(k, "a", 2000)
	k.Renew()
	_, _, known := k.Get(items[0].Key)
	if !known {
		t.Error("Renew has dropped a key that the source lacks")
	}
	w := k.Begin()
	w.Delete(items[0].Key, 3)
	w.Pause(3)
	k.Renew()
	n := k.Count(nil, nil, 0).N
	if n != 0 {
		t.Errorf("a reader counts %d keys within a command", n)
	}
}

func TestLearnDoesNotReviveAForgottenKey(t *testing.T) {
	k := New(Config{BudgetBytes: 10 * Cost(6, 256), RecentMax: 1})
	k.Filled(0)
	read := putBatch(k, "a", 1)
	k.Committed(1)
	read.delete(k)
	putBatch(k, "b", 20) // the keyspace forgets the delete, and then becomes partial
	w := k.Begin()
	w.Learn(read[0])
	it, _ := w.Get(read[0].Key)
	if it.Exists() {
		t.Error("the deleted key exists")
	}
}
