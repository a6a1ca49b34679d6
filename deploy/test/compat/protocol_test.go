package compat

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// buildWithProtocol builds the working tree as a release that has the given protocol version and
// accepts peers from the version oldest on.
func buildWithProtocol(t *testing.T, release string, protocol, oldest uint32) string {
	t.Helper()
	const pkg = "github.com/quartet-kv/quartet/services/lib/version."
	b := harness.NewBinaries(t.TempDir())
	b.Quartet = "" // ignore a prebuilt program
	b.Variables = []string{pkg + "Release=" + release, fmt.Sprint(pkg, "protocol=", protocol), fmt.Sprint(pkg, "oldest=", oldest)}
	program, err := b.Of(t.Context(), harness.Compact)
	must(t, err)
	return program
}

// TestProtocolWindow simulates the next two releases. Members of consecutive releases serve together.
// A member that is two releases ahead of the others, or two behind, exits and logs the reason.
func TestProtocolWindow(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	v := version.Protocol()
	present, next, later := presentProgram(t), buildWithProtocol(t, "next", v+1, v), buildWithProtocol(t, "later", v+2, v+1)
	u := startUpgrade(t, compact, present)

	// Each member must be stopped when one of these functions starts it.
	requireRefused := func(m *member, program string) {
		t.Helper()
		if !strings.Contains(m.processes[0].requireRefusal(t, program), "too far apart") {
			t.Errorf("%s did not log why it exited", m.name)
		}
	}
	requireAccepted := func(m *member, program, release string, count int) {
		t.Helper()
		m.processes[0].start(t, program)
		u.load.requireStored(t, u.cluster, m)
		u.eventually(t, fmt.Sprintf("%d members of release %s", count, release), func(ctx context.Context) error {
			out, err := command(ctx, u.dir, nil, present, "status", "--endpoints="+m.endpoint).CombinedOutput()
			if err == nil && strings.Count(string(out), " "+release+" ") != count {
				return fmt.Errorf("the status is:\n%s", out)
			}
			return err
		})
	}
	stop := func(i int) *member {
		t.Helper()
		u.members[i].processes[0].stop(t)
		u.load.waitWrites(t, u.cluster, (i+1)%3, (i+2)%3)
		return u.members[i]
	}

	requireRefused(stop(0), later)
	requireAccepted(u.members[0], next, "next", 1)
	requireAccepted(stop(1), next, "next", 2)
	requireAccepted(stop(2), next, "next", 3)
	requireAccepted(stop(0), later, "later", 1)
	requireAccepted(stop(1), later, "later", 2)
	requireRefused(stop(2), present)
	u.load.waitWrites(t, u.cluster, 0, 1)
}
