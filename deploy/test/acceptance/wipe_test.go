package acceptance

import (
	"os"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestWipedMemberReplacesItself(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{SelfHeal: true}, func(t *testing.T, tg *target) {
		requireThirdReplaced(t, tg, func() {
			noError(t, tg.Wipe(testContext(t), "m3"))
			noError(t, tg.RestartMember("m3"))
		})
	}, harness.Compact)
}

// The test is not parallel, because another cluster could take the ports of a stopped `up --split`.
func TestUpHealsRemovedDirectory(t *testing.T) {
	tier.Release.Require(t)
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		requireThirdReplaced(t, tg, func() {
			noError(t, tg.Halt(patientContext(t)))
			noError(t, os.RemoveAll(tg.MemberDir("m3")))
			noError(t, tg.Launch(patientContext(t)))
		})
		requireThirdReplaced(t, tg, func() {
			eventually(testContext(t), t, "the removal of a running member's directory", func() bool { return os.RemoveAll(tg.MemberDir("m3")) == nil })
		})
	}, harness.Up, harness.Split)
}

// requireThirdReplaced checks that after wipe, m3 votes under a new ID and has the earlier writes.
func requireThirdReplaced(t *testing.T, tg *target, wipe func()) {
	t.Helper()
	ctx, third := patientContext(t), tg.Members()[2]
	put, err := tg.client.Put(ctx, "before", "the wipe")
	noError(t, err)
	old, err := tg.WaitVoter(ctx, third.Name, 0)
	noError(t, err)
	wipe()
	id, err := tg.WaitVoter(ctx, third.Name, old)
	noError(t, err)
	eventually(ctx, t, "equal hashes at m1 and the new member", func() bool {
		want, errFirst := tg.client.HashKV(ctx, tg.Endpoints()[0], put.Header.Revision)
		got, err := tg.client.HashKV(ctx, third.Endpoint, put.Header.Revision)
		return errFirst == nil && err == nil && got.Header.MemberId == id && got.Hash == want.Hash
	})
}
