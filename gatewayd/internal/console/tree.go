package console

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

const (
	// listingTime is the time after which a listing responds with the entries that it has.
	listingTime = time.Second
	// searchBatch is the number of keys that a search reads at once.
	searchBatch = 2000
)

// entry is a key, or a prefix that ends with "/".
type entry struct {
	Name      []byte
	IsPrefix  bool
	Keys      int64 // under a prefix
	ValueSize int   // of a key in the tree
}

// listing is one page of the tree or of a search.
type listing struct {
	Entries []entry
	// Count is the number of keys from the start of this page to the end of the prefix.
	Count int64
	// Restricted is true if the caller may not read the whole prefix. Only readable keys are then listed and counted.
	Restricted bool
	// Next is the parameter "from" of the next page; nil on the last page.
	Next []byte

	unread spans
}

// list calls step until the page is full or listingTime has passed. Each step consumes a part of listing.unread.
func (c *Console) list(ctx context.Context, r *http.Request, step func(*listing) error) (*listing, error) {
	l, err := c.newListing(ctx, r)
	if err != nil {
		return nil, err
	}
	for start := time.Now(); len(l.unread) > 0; {
		if len(l.Entries) == keysMax || time.Since(start) > listingTime {
			l.Next = []byte(l.unread[0].Lo)
			break
		}
		if err := step(l); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// newListing selects the keys for the parameters "prefix" and "from". The API refuses a range that is only partly
// readable, so the range is then narrowed to the permissions of the parameter "user". The API still checks each read.
func (c *Console) newListing(ctx context.Context, r *http.Request) (l *listing, err error) {
	bounds := prefixSpan(r.FormValue("prefix"))
	l = &listing{Entries: []entry{}, unread: spans{{Lo: r.FormValue("from")}}.within(bounds)}
	if l.Count, err = c.count(ctx, l.unread); status.Code(err) != codes.PermissionDenied {
		return l, err
	}
	account, err := c.account(ctx, r.FormValue("user"))
	if err != nil {
		return nil, err
	}
	l.Restricted, l.unread = true, readableSpans(account.Roles).within(l.unread[0])
	l.Count, err = c.count(ctx, l.unread)
	return l, err
}

func (c *Console) count(ctx context.Context, all spans) (keys int64, _ error) {
	for _, s := range all {
		request := requestFor(s)
		request.CountOnly = true
		resp, err := etcdserverpb.NewKVClient(c.Conn).Range(ctx, request)
		if err != nil {
			return 0, err
		}
		keys += resp.Count
	}
	return keys, nil
}

// tree lists one level below a prefix. It reads one key per entry, and skips the other keys of each child prefix.
func (c *Console) tree(ctx context.Context, r *http.Request) (*listing, error) {
	depth := len(r.FormValue("prefix"))
	return c.list(ctx, r, func(l *listing) error {
		request := requestFor(l.unread[0])
		request.Limit = 1
		resp, err := etcdserverpb.NewKVClient(c.Conn).Range(ctx, request)
		if len(resp.GetKvs()) == 0 {
			l.unread = l.unread[1:]
			return err
		}
		item := resp.Kvs[0]
		found, covered := entry{Name: bytes.Clone(item.Key), ValueSize: len(item.Value)}, kv.SpanOf(item.Key, nil)
		if slash := bytes.IndexByte(item.Key[depth:], '/'); slash >= 0 {
			found = entry{Name: found.Name[:depth+slash+1], IsPrefix: true}
			covered = prefixSpan(string(found.Name))
			found.Keys, err = c.count(ctx, l.unread.within(covered))
		}
		l.Entries, l.unread = append(l.Entries, found), l.unread.after(covered)
		return err
	})
}

// search lists the keys under a prefix that contain the parameter "search". It reads no values.
func (c *Console) search(ctx context.Context, r *http.Request) (*listing, error) {
	wanted := []byte(r.FormValue("search"))
	return c.list(ctx, r, func(l *listing) error {
		searched := l.unread[0]
		request := requestFor(searched)
		request.Limit, request.KeysOnly = searchBatch, true
		resp, err := etcdserverpb.NewKVClient(c.Conn).Range(ctx, request)
		for i, item := range resp.GetKvs() {
			if bytes.Contains(item.Key, wanted) {
				l.Entries = append(l.Entries, entry{Name: bytes.Clone(item.Key)})
			}
			last := i == len(resp.Kvs)-1
			if last && resp.More || !last && len(l.Entries) == keysMax {
				searched = kv.SpanOf(item.Key, nil)
				break
			}
		}
		l.unread = l.unread.after(searched)
		return err
	})
}
