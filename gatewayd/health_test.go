package gatewayd_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd"
)

func TestMemberThatLosesItsVoteDuringAProbeIsNotReady(t *testing.T) {
	const notVoting, pollsMin = "does not vote yet", 20
	w := newWorld(t, 3)
	g := w.gateway(t, func(c *gatewayd.Config) { c.Member, c.RequestTimeout = "m2", time.Minute })
	probe := func(within time.Duration) string {
		resp, err := (&http.Client{Timeout: within}).Get("http://" + g.Addrs()[0] + "/readyz/caught_up")
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // a short body fails the comparison
		return string(body)
	}
	eventually(t, "the member is ready", func() bool { return probe(time.Minute) == "ok\n" })

	w.lagging.Store(2)
	asked, result := w.statuses.Load(), make(chan string, 1)
	go func() { result <- probe(time.Minute) }()
	eventually(t, "the probe waits for the store", func() bool { return w.statuses.Load() > asked+pollsMin })
	w.mu.Lock()
	w.mu.members[1] = proto.CloneOf(w.mu.members[1])
	w.mu.members[1].Learner, w.mu.members[1].PendingVoter = true, true
	w.changedLocked()
	w.mu.Unlock()
	eventually(t, "the gateway knows of the change", func() bool { return strings.Contains(probe(time.Second), notVoting) })
	w.lagging.Store(0)
	if got := <-result; !strings.Contains(got, notVoting) {
		t.Errorf("the probe returned %q", got)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}
