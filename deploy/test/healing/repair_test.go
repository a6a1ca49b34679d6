package healing

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// slowTransfer selects the lowest rate, at which a state transfer of the preloaded data takes about ten seconds.
const slowTransfer = "--export-bytes-per-second=1048576"

// prober opens a connection for each request, as a kubelet does.
var prober = http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}

// probe returns the HTTP status of a health check, or 0 and an error if the member does not respond.
func (m *member) probe(path string) (int, error) {
	resp, err := prober.Get(m.URL(m.endpoint) + path)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func TestHealingMemberIsLiveButNotReady(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1, m3 := all[0], all[2]
	f.form(all, selfHeal, slowTransfer)
	m1.preload()
	old := m1.currentVoters()[m3.name]
	m3.wipe()
	m3.start(selfHeal, "--initial-cluster-state=existing")
	for _, path := range []string{"/livez", "/health?serializable=true"} {
		responded := false
		f.invariant(func(context.Context) error {
			status, err := m3.probe(path)
			responded = responded || err == nil
			return expect(!responded || status == http.StatusOK, "%s failed during the repair: status %d, error %v", path, status, err)
		})
	}
	passed := map[string]bool{}
	m3.await("readiness", func(context.Context) error {
		for _, path := range []string{"/readyz", "/health"} {
			if status, _ := m3.probe(path); status != http.StatusOK {
				continue
			}
			passed[path] = true
			copied := strings.Contains(m3.log(), "state transfer finished")
			if id := m1.currentVoters()[m3.name]; id == 0 || id == old || !copied {
				t.Errorf("%s passed too early: votes %t, store complete %t", path, id != 0 && id != old, copied)
			}
		}
		return expect(len(passed) == 2, "the checks that passed are %v", passed)
	})
	all[1].wipe() // a supervisor that trusts the checks may now take the next member
	m1.put(key, current)
}

// TestIncompleteMemberCannotBeForced loses the quorum while m3 copies the data. Only the stopped m2 has the data.
func TestIncompleteMemberCannotBeForced(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1, m2, m3 := all[0], all[1], all[2]
	f.form(all, selfHeal, slowTransfer)
	m1.preload()
	m3.wipe()
	m3.start(selfHeal)
	m3.awaitLog("state transfer started")
	m2.kill()
	m1.wipe()
	m1.start(selfHeal)
	m1.awaitLog("reason.*(leader|peer|force)")
	m3.stop()
	for _, reason := range regexp.MustCompile("reason=.*").FindAllString(m1.log(), -1) {
		if strings.Contains(reason, m3.name) && strings.Contains(reason, force) {
			t.Errorf("the advice names the member that is still copying: %s", reason)
		}
	}

	// Opening a log changes its bytes, so the test compares the log's state and membership.
	inspect := func() string {
		out, err := f.Quartet(t.Context(), "log", "inspect", "--data-dir", m3.dir)
		f.must(err)
		return out
	}
	before := inspect()
	_, err := f.Quartet(t.Context(), "member", "recover", force, "--data-dir", m3.dir)
	if err == nil || !strings.Contains(err.Error(), "incomplete") {
		t.Fatalf("member recover returned %v, want an error about the incomplete store", err)
	}
	m3.start(selfHeal, force)
	m3.awaitFailure("incomplete")
	if after := inspect(); after != before {
		t.Fatalf("a refused recovery changed the log from\n%s\nto\n%s", before, after)
	}

	m3.start(selfHeal)
	m2.start(selfHeal, force)
	f.awaitHealthy(all, original)
}

func TestMemberRemovedWhileJoiningStaysOut(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 2)
	m1, m2 := all[0], all[1]
	listEachOther(m1)
	f.form(all[:1], selfHeal, slowTransfer, "--rejoin-token=first")
	m1.preload()
	joiner := []string{selfHeal, "--rejoin-token=second"}
	m2.start(joiner...)
	m2.awaitLog("state transfer started")
	_, err := f.Quartet(t.Context(), "member", "retain", m1.name, "--endpoints", m1.endpoint, "--timeout=30s")
	f.must(err)
	m1.forbidMembershipChanges()
	m2.awaitExit()
	m2.start(joiner...)
	m2.awaitExit()
	f.awaitHealthy(all[:1], original)
}

// TestDuplicateProcessDoesNotEvictAMember restarts m3 while another process has its name and its advertised peer URL.
func TestDuplicateProcessDoesNotEvictAMember(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 4)
	members, m1, m3, duplicate := all[:3], all[0], all[2], all[3]
	listEachOther(members...)
	duplicate.list = m3.list
	f.form(members, selfHeal)
	m1.forbidMembershipChanges()
	duplicate.start(selfHeal, "--name", m3.name, "--initial-advertise-peer-urls", m3.peer)
	duplicate.awaitLog("reason=")
	m3.stop()
	m1.put(key, current)
	// The duration of the outage is the fault: a leader replaces a member after one election timeout of silence.
	time.Sleep(3 * time.Second)
	m3.start(selfHeal)
	f.awaitHealthy(members, current)
}
