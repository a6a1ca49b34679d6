package loadboard

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestBoardIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Board
		post := func(gateway string, report []byte, keep uint32, want codes.Code) {
			t.Helper()
			if err := b.Post(&storepb.PostLoadRequest{Gateway: gateway, Report: report, Keep: keep, TtlSeconds: 5}); status.Code(err) != want {
				t.Fatalf("got %v, want %v", err, want)
			}
		}
		for _, report := range []string{"1", "2", "3"} {
			post("a", []byte(report), 2, codes.OK)
		}
		post("b", nil, 0, codes.InvalidArgument)
		post("b", make([]byte, bytesMax), 2, codes.ResourceExhausted)
		if got := b.List(); len(got.Gateways) != 1 || string(bytes.Join(got.Gateways[0].Reports, nil)) != "23" {
			t.Errorf("got %v, want the last two reports of a", got)
		}
		time.Sleep(6 * time.Second)
		if got := b.List(); len(got.Gateways) != 0 {
			t.Errorf("after the TTL: %v", got)
		}
	})
}
