package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// sortedKeys is a gateway that serves only Range.
type sortedKeys struct {
	grpc.ClientConnInterface
	keys []string
}

func (s sortedKeys) Invoke(_ context.Context, _ string, request, reply any, _ ...grpc.CallOption) error {
	r, resp := request.(*etcdserverpb.RangeRequest), reply.(*etcdserverpb.RangeResponse)
	first, _ := slices.BinarySearch(s.keys, string(r.Key))
	end, _ := slices.BinarySearch(s.keys, string(r.RangeEnd))
	if string(r.RangeEnd) == "\x00" {
		end = len(s.keys)
	}
	resp.Count, resp.More = int64(end-first), int64(end-first) > r.Limit
	for _, key := range s.keys[first:min(end, first+int(r.Limit))] {
		resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
	}
	return nil
}

// listAll returns the entries of all pages. A prefix is followed by its number of keys.
func listAll(t *testing.T, c *Console, path string) (names []string) {
	for from := ""; ; {
		w := httptest.NewRecorder()
		c.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/api/"+path+"&from="+url.QueryEscape(from), nil))
		var l listing
		if err := json.Unmarshal(w.Body.Bytes(), &l); err != nil || len(l.Entries) > keysMax {
			t.Fatalf("%s: %d entries, %v", path, len(l.Entries), err)
		}
		for _, e := range l.Entries {
			if e.IsPrefix {
				e.Name = fmt.Append(e.Name, e.Keys)
			}
			names = append(names, string(e.Name))
		}
		if from = string(l.Next); from == "" {
			return names
		}
	}
}

func TestListingsReturnEachEntryOnce(t *testing.T) {
	var many []string
	for i := range 2500 {
		many = append(many, fmt.Sprintf("b/%04d", i))
	}
	c := New(Config{}, Deps{Conn: sortedKeys{keys: slices.Concat([]string{"\x00", "a", "a/", "a//", "a/x", "a0"}, many, []string{"\xff/x", "\xff\xff"})}})
	for path, want := range map[string][]string{
		"tree?prefix=":              {"\x00", "a", "a/3", "a0", "b/2500", "\xff/1", "\xff\xff"},
		"tree?prefix=a/":            {"a/", "a//1", "a/x"},
		"tree?prefix=b/":            many,
		"tree?prefix=%ff":           {"\xff/1", "\xff\xff"},
		"tree?prefix=c":             nil,
		"search?search=b":           many,
		"search?search=x":           {"a/x", "\xff/x"},
		"search?search=x&prefix=a/": {"a/x"},
	} {
		if got := listAll(t, c, path); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestReadableSpansAreDisjoint(t *testing.T) {
	r := role{Permissions: []*authpb.Permission{{PermType: authpb.Permission_WRITE, Key: []byte("w")}}}
	for _, s := range [][2]string{{"x", "\x00"}, {"a", "d"}, {"b", "c"}, {"c", "f"}, {"k", ""}, {"y", "z"}} {
		r.Permissions = append(r.Permissions, &authpb.Permission{Key: []byte(s[0]), RangeEnd: []byte(s[1])})
	}
	want := spans{{Lo: "a", Hi: "f"}, {Lo: "k", Hi: "k\x00"}, {Lo: "x"}}
	if got := readableSpans([]role{r, r}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestInvalidParametersAreBadRequests(t *testing.T) {
	for _, path := range []string{"value", "value?key=a&revision=x", "value?key=a&revision=-1", "load?order=size"} {
		w := httptest.NewRecorder()
		New(Config{}, Deps{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/api/"+path, nil))
		if w.Code != http.StatusBadRequest {
			t.Errorf("%s: status %d", path, w.Code)
		}
	}
}
