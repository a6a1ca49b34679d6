package console

import (
	"cmp"
	"context"
	"encoding/base64"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/console/render"
)

type valuePage struct {
	keyState
	render.Result
	// Exact is the whole value in base64, or nil if the console is read-only. The page saves only these bytes or an
	// edit of them, because a rendering may be cut or reformatted.
	Exact *string `json:",omitzero"`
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
	return c.valuePageOf(resp.Kvs[0]), nil
}

func (c *Console) valuePageOf(kv *mvccpb.KeyValue) valuePage {
	p := valuePage{keyState: shown(kv), Result: render.Value(kv.Value)}
	if c.Writes {
		p.Exact = new(base64.StdEncoding.EncodeToString(kv.Value))
	}
	return p
}
