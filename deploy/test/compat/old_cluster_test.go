package compat

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// refusalAdvice is part of each refusal of a release that is too old.
const refusalAdvice = "first upgrade them to 0.10.0"

// TestUpgradeOfAnOldCluster follows a cluster of each data format, under load. Its operator first tries a rolling upgrade,
// which this build refuses without harm. Then all processes are killed, and this build starts on their data.
func TestUpgradeOfAnOldCluster(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for _, from := range oldReleases {
		for _, mode := range []string{compact, split} {
			t.Run(from.name+"/"+mode, func(t *testing.T) {
				t.Parallel()
				present := presentProgram(t)
				old := releasedProgram(t, from)
				u := startUpgrade(t, mode, old)
				u.writeMixed(t, u.members[0].client)
				for _, p := range u.members[0].processes {
					u.requireHarmlessRefusal(t, p, present, old)
				}

				u.kill(t)
				u.start(t, present)
				u.rotateLeadership(t)
				u.load.stop()
				u.verify(t)
			})
		}
	}
}

// requireHarmlessRefusal replaces a process of the first member with a program that must refuse the cluster. The other
// members must serve meanwhile, and the old program must then serve with the same files.
func (u upgrade) requireHarmlessRefusal(t *testing.T, p *process, program, old string) {
	t.Helper()
	p.stop(t)
	if p.args[0] == "gatewayd" || p.args[0] == "leased" { // these keep no files, so they wait for the upgrade of the members
		p.startUntil(t, program, refusalAdvice)
		u.load.waitWrites(t, u.cluster, 1, 2)
		p.stop(t)
	} else {
		output := p.requireRefusal(t, program)
		if !strings.Contains(output, refusalAdvice) {
			t.Fatalf("%s exited for another reason:\n%s", p.name, output)
		}
		if strings.Contains(output, "converting the store") {
			t.Errorf("%s began a conversion, which could have finished before the refusal:\n%s", p.name, output)
		}
	}
	p.start(t, old)
	u.load.waitWrites(t, u.cluster, 0, 1, 2)
	u.verify(t)
	if log := p.Output(); strings.Contains(log, transferDone) {
		t.Errorf("%s has not used its own store:\n%s", p.name, log)
	}
}

// TestUpgradeBesideAForgottenMember upgrades an old cluster to the previous release, except for its last member. This build
// must not replace another member then, because it would form no quorum with the old one.
func TestUpgradeBesideAForgottenMember(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	present := presentProgram(t)
	previous := releasedProgram(t, previousRelease)
	u := startUpgrade(t, compact, releasedProgram(t, release9))
	u.replace(t, u.members[0], previous)
	u.replace(t, u.members[1], previous)

	u.eventually(t, "the refusal of ok-to-stop", func(context.Context) error {
		out, err := u.quartet(t, present, "member", "ok-to-stop", u.members[0].name)
		if err == nil || !strings.Contains(out, "upgrade it first") {
			return errors.New(out)
		}
		return nil
	})
	u.requireHarmlessRefusal(t, u.members[0].processes[0], present, previous)

	for _, m := range slices.Backward(u.members) {
		u.awaitStop(t, m, present)
		u.replace(t, m, present)
	}
	u.load.stop()
	u.verify(t)
}

// TestNewMemberRefusesAnOldCluster adds a member without files, which only the handshake of the peers can refuse.
func TestNewMemberRefusesAnOldCluster(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	u := startUpgrade(t, compact, releasedProgram(t, release9))
	m := u.addMember(t)
	u.planProcesses(t, m, true)
	u.eventually(t, "the addition of "+m.name, func(ctx context.Context) error {
		_, err := u.members[0].client.MemberAdd(ctx, []string{m.peerURL})
		return ignore(err, rpctypes.ErrPeerURLExist) // an earlier attempt succeeded
	})
	if output := m.processes[0].requireRefusal(t, presentProgram(t)); !strings.Contains(output, refusalAdvice) {
		t.Fatalf("the member exited for another reason:\n%s", output)
	}
	u.load.waitWrites(t, u.cluster, 0, 1, 2)
}
