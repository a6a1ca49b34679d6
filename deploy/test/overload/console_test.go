package overload

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// askConsole sends a request to the console, and reads only the header of its response.
func (c *caller) askConsole(method, path string, body []byte) error {
	req, err := http.NewRequestWithContext(c.ctx, method, "http://"+c.console+"/api/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Origin", "http://"+c.console)
	response, err := c.client.(jsonClient).RoundTrip(req)
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	context.AfterFunc(c.ctx, func() { response.Body.Close() })
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusTooManyRequests:
		return errs.ErrRequestTooManyRequests
	}
	text, _ := io.ReadAll(response.Body)
	return fmt.Errorf("%s: %s", response.Status, text)
}

// unreadInConsole is a call whose client never reads the body of the response.
func unreadInConsole(method, path string) action {
	return func(c *caller) error {
		err := c.askConsole(method, path, nil)
		if err != nil {
			return err
		}
		return c.freeze()
	}
}

// consoleEvents is frozen pages that show the events of all keys.
func consoleEvents() load {
	return load{calls: 1000, frozen: true, prepare: func(r *run) action {
		r.during = append(r.during, func() {
			for i := range 400 {
				req := put.with(&pb.PutRequest{Key: name("live", i), Value: bytes.Repeat([]byte("v"), 4<<10<<(i%8))})
				r.eventually("a put of a shown key", func(ctx context.Context) error { return call(ctx, r.admin, req, nil) }, isRefusal)
			}
		})
		return unreadInConsole(http.MethodGet, "events")
	}}
}

// consoleValues is frozen pages whose responses contain a value of 1 MB.
func consoleValues(method, path string) load {
	return load{calls: 1000, frozen: true, prepare: func(r *run) action {
		check(r.t, call(r.ctx, r.admin, putOf(1e6), nil))
		return unreadInConsole(method, path)
	}}
}

func consolePuts() load {
	data := value(1e6)
	return load{calls: 1000, finishEvery: 1, prepare: func(*run) action {
		return func(c *caller) error {
			return c.askConsole(http.MethodPut, fmt.Sprintf("key?key=upload/%d&revision=0", c.index), data)
		}
	}}
}
