package embedded_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/embedded"
)

var errForeignMessage = errors.New("the application's codec supports only the application's messages")

type applicationCodec struct{}

func (applicationCodec) Name() string                { return "proto" }
func (applicationCodec) Marshal(any) ([]byte, error) { return nil, errForeignMessage }
func (applicationCodec) Unmarshal([]byte, any) error { return errForeignMessage }

type applicationCodecV2 struct{}

func (applicationCodecV2) Name() string                         { return "proto" }
func (applicationCodecV2) Marshal(any) (mem.BufferSlice, error) { return nil, errForeignMessage }
func (applicationCodecV2) Unmarshal(mem.BufferSlice, any) error { return errForeignMessage }

// The test changes gRPC's global registry, so it must not run in parallel with other tests.
func TestClusterIgnoresTheApplicationsCodec(t *testing.T) {
	standard := encoding.GetCodecV2("proto")
	defer encoding.RegisterCodecV2(standard)
	for name, register := range map[string]func(){
		"RegisterCodec":   func() { encoding.RegisterCodec(applicationCodec{}) },
		"RegisterCodecV2": func() { encoding.RegisterCodecV2(applicationCodecV2{}) },
	} {
		t.Run(name, func(t *testing.T) {
			register()
			c := embedded.ForTest(t, 1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			put, err := c.Client().Put(ctx, "k", "v")
			must(t, err)
			if got := <-c.Client().Watch(ctx, "k", clientv3.WithRev(put.Header.Revision)); len(got.Events) != 1 {
				t.Errorf("the watch returned %d events, want 1: %v", len(got.Events), got.Err())
			}
			// A JSON request passes through the gateway's own gRPC client.
			resp, err := http.Post("http://"+c.Endpoints()[0]+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"aw=="}`))
			must(t, err)
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Errorf("the JSON request returned %s", resp.Status)
			}
			if encoding.GetCodec("proto") != (applicationCodec{}) && encoding.GetCodecV2("proto") != (applicationCodecV2{}) {
				t.Error("the cluster replaced the application's codec")
			}
		})
	}
}
