package bus_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/bus"
)

func TestSummaryIsBoundedAndHoldsEveryKey(t *testing.T) {
	for _, shared := range []int{0, 100, 2000} {
		keys := []string{"/", "/heartbeat", "\xff"}
		for i := range 10_000 {
			keys = append(keys, fmt.Sprintf("/old/%s%d", strings.Repeat("k", shared), i*7919%10_000))
		}
		s := bus.NewSummarizer()
		for _, key := range keys {
			s.Add([]byte(key))
		}
		summary := s.Summary()
		if size := proto.Size(summary); size > 64<<10 {
			t.Errorf("%d shared bytes: the summary has %d bytes", shared, size)
		}
		for _, key := range keys {
			if !bus.MayHold(summary, []byte(key), []byte(key+"\x00")) || !bus.MayHold(summary, []byte(key), nil) {
				t.Fatalf("%d shared bytes: the summary lacks %q", shared, key)
			}
		}
		for _, r := range [][2]string{{"/config", "/config\x00"}, {"/i", "/old/"}, {"/old0", "\xff"}, {"\xff\x00", ""}} {
			if bus.MayHold(summary, []byte(r[0]), []byte(r[1])) {
				t.Errorf("%d shared bytes: the summary includes the range %q", shared, r)
			}
		}
	}
}
