package compat

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestOlderMemberPreventsSelfHealing wipes a member while another one runs release 0.2.0. The wiped member
// waits, even under a leader with --self-heal, until an operator replaces it.
func TestOlderMemberPreventsSelfHealing(t *testing.T) {
	tier.Long.Require(t)
	t.Parallel()
	present := presentProgram(t)
	u := startUpgrade(t, compact, releasedProgram(t, release2))
	leader, wiped := u.members[1], u.members[2]
	for _, m := range []*member{leader, wiped} {
		m.processes[0].args = append(m.processes[0].args, "--self-heal")
		u.replace(t, m, present)
	}
	u.transferLeadership(t, leader)
	old, p := u.memberID(t, wiped), wiped.processes[0]
	p.stop(t)
	must(t, os.RemoveAll(filepath.Join(u.dir, "data", wiped.name)))
	p.start(t, present)
	u.eventually(t, "the wiped member to wait", func(context.Context) error {
		if !strings.Contains(p.log(), "a member runs an older release") {
			return errors.New("its log does not give the older release as the reason")
		}
		return nil
	})
	u.load.waitWrites(t, u.cluster, 0, 1)
	if id := u.memberID(t, &member{name: wiped.name, peerURL: wiped.peerURL, client: leader.client}); id != old {
		t.Fatalf("member %x has replaced %x without an operator", id, old)
	}

	run(t, u.dir, present, "member", "replace", fmt.Sprintf("%x", old), "--with="+wiped.name, "--peer-urls="+wiped.peerURL,
		"--endpoints="+leader.endpoint, fmt.Sprint("--wait=", waitTimeout))
	u.load.waitWrites(t, u.cluster, 0, 1, 2)
	u.load.stop()
	u.verify(t)
}

// TestMemberWipedDuringUpgradeHeals wipes the last member that runs release 0.2.0, and starts it with this build.
// The membership still records the old release for the lost member, which must not prevent its replacement.
func TestMemberWipedDuringUpgradeHeals(t *testing.T) {
	tier.Long.Require(t)
	t.Parallel()
	present := presentProgram(t)
	u := startUpgrade(t, compact, releasedProgram(t, release2))
	for _, m := range u.members {
		m.processes[0].args = append(m.processes[0].args, "--self-heal")
	}
	u.replace(t, u.members[0], present)
	u.replace(t, u.members[1], present)
	wiped := u.members[2]
	old, p := u.memberID(t, wiped), wiped.processes[0]
	p.stop(t)
	must(t, os.RemoveAll(filepath.Join(u.dir, "data", wiped.name)))
	p.start(t, present)
	u.eventually(t, "the replacement of "+wiped.name, func(ctx context.Context) error {
		list, err := u.members[0].client.MemberList(ctx)
		if err != nil {
			return err
		}
		unfinished := func(m *pb.Member) bool { return m.ID == old || m.IsLearner }
		if len(list.Members) != len(u.members) || slices.ContainsFunc(list.Members, unfinished) {
			return fmt.Errorf("the old ID is %d, and the members are %v", old, list.Members)
		}
		return nil
	})
	u.load.waitWrites(t, u.cluster, 0, 1, 2)
	u.load.stop()
	u.verify(t)
}
