package cluster_test

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// capturedLog is a log that the directory writes while the test reads it.
type capturedLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *capturedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *capturedLog) count(phrase string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), phrase)
}

func TestOldMemberIsUnusedUntilItsUpgrade(t *testing.T) {
	leading := func(protocol uint32) *consensuspb.Status {
		s := status(1, 4, 1)
		s.Members = []*consensuspb.Member{{Id: 1, ConsensusAddress: "c1", StoreAddress: "s1", Protocol: protocol}}
		return s
	}
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		member := tell(t, f, "c1", leading(version.Oldest()-1))
		var log capturedLog
		d := runWith(t, cluster.Config{Seeds: []string{"c1"}, Dialer: f, Log: slog.New(slog.NewTextHandler(&log, nil))})

		time.Sleep(time.Minute) // synctest's clock
		if v := d.View(); len(v.Members) > 0 || v.Led() {
			t.Errorf("the directory uses the old member: %+v", v)
		}
		if n := log.count("too far apart"); n != 1 {
			t.Errorf("the advice was logged %d times", n)
		}

		member.say(leading(version.Oldest()))
		until(t, d, "the upgraded member leads", cluster.View.Led)
	})
}
