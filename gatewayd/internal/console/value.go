package console

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/console/render"
)

type valuePage struct {
	keyState
	render.Result
}

// value returns a key's value in every format that applies. Without the parameter "revision" it is the current value.
func (c *Console) value(ctx context.Context, r *http.Request) (valuePage, error) {
	key := r.FormValue("key")
	revision, err := strconv.ParseInt(cmp.Or(r.FormValue("revision"), "0"), 10, 64)
	if err != nil || revision < 0 || key == "" {
		return valuePage{}, badRequest("the key must not be empty, and the revision must be a positive integer")
	}
	resp, err := etcdserverpb.NewKVClient(c.Conn).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte(key), Revision: revision, Serializable: true})
	if err != nil {
		return valuePage{}, err
	}
	if len(resp.Kvs) == 0 {
		return valuePage{}, status.Error(codes.NotFound, "the key does not exist")
	}
	return valuePage{shown(resp.Kvs[0]), render.Value(resp.Kvs[0].Value)}, nil
}
