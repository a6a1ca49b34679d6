package healing

import (
	"context"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// servesOnlySerializable waits until the member serves its own value, and checks that a linearizable read fails.
func (m *member) servesOnlySerializable(want string) {
	m.t.Helper()
	m.await("a serializable read", func(ctx context.Context) error {
		got, err := m.get(ctx, key, clientv3.WithSerializable())
		return expect(got == want, "read %q, %v", got, err)
	})
	m.must(check(func(ctx context.Context) error {
		got, err := m.get(ctx, key)
		return expect(err != nil, "%s serves a linearizable read of %q", m.name, got)
	}).attempt())
}

func TestExposedMemberStaysOutUntilItsDiskIsBack(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1, m2, m3 := all[0], all[1], all[2]
	f.form(all)
	m2.stop()
	f.snapshot(m2.dir)
	m2.start()
	m2.awaitValue(original)
	m3.stop()
	// A follower learns of acknowledgements only from the leader's next report, so the surviving member must lead.
	m1.await("the leadership", func(ctx context.Context) error {
		status, err := m1.client.Status(ctx, m1.endpoint)
		if err == nil && status.Leader != status.Header.MemberId {
			_, err = m2.client.MoveLeader(ctx, status.Header.MemberId)
		}
		return err
	})
	m1.put(key, current)
	m1.put("later", current) // the leader now knows that m2 has the first put
	m2.kill()
	f.must(os.Rename(m2.dir, m2.dir+".right"))
	f.must(os.Rename(m2.dir+".snapshot", m2.dir))
	m2.start()
	m2.awaitFailure("must not vote")

	m1.stop()
	m3.start()
	m2.start()
	m2.awaitFailure("must not vote", "latest files", "quartet member replace", "lost quorum")
	m3.servesOnlySerializable(original)
	out, err := f.Quartet(t.Context(), "log", "inspect", "--data-dir", m2.dir)
	f.must(expect(strings.Contains(out, "the log has lost entries"), "log inspect printed %q, %v", out, err))

	f.must(os.RemoveAll(m2.dir))
	f.must(os.Rename(m2.dir+".right", m2.dir))
	m2.start()
	m3.awaitValue(current)
}

func TestMemberThatPeersCannotDialIsUnhealthy(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m3 := all[2]
	f.form(all)
	m3.stop()
	port, err := ports.Free(1)
	f.must(err)
	m3.start("--listen-peer-urls", f.URL(ports.Loopback(port)))
	m3.awaitLog("the peer has not connected to it")
	m3.servesOnlySerializable(original)
	m3.awaitStatus("network to m3")
	all[0].put(key, current)

	m3.stop()
	m3.start()
	m3.awaitValue(current)
}

// The cluster has grown since the snapshot, so the rolled-back member is a quorum by itself.
func TestIntactMembersOutlastARolledBackFounder(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1, m2, m3 := all[0], all[1], all[2]
	listEachOther(m1)
	f.form(all[:1])
	m1.stop()
	rollBack := f.snapshot(m1.dir)
	m1.start(selfHeal)
	startAll(all[1:], selfHeal)
	m1.put(key, current)
	f.awaitHealthy(all, current)
	each(all, (*member).stop)
	rollBack()
	m1.start()
	m1.put(key, abandoned)

	m2.start()
	m2.awaitLog("different committed entries")
	m2.servesOnlySerializable(current)
	m3.start()
	m1.awaitFailure("abandoned")
	m2.awaitValue(current)
	m3.awaitValue(current)
}
