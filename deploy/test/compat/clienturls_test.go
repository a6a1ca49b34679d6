package compat

import (
	"context"
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// A member of release 0.2.0 records no client URLs. It must have one while it is down, or a health check would skip it.
func TestStoppedOlderMemberIsListedWithAURL(t *testing.T) {
	tier.Long.Require(t)
	t.Parallel()
	old, present := releasedProgram(t, release2), presentProgram(t)
	u := startUpgrade(t, compact, old)
	upgraded := u.members[0]
	u.replace(t, upgraded, present)
	u.load.stop()
	u.members[2].processes[0].stop(t)
	u.eventually(t, "a client URL of every member", func(ctx context.Context) error {
		list, err := upgraded.client.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range list.Members {
			if len(m.ClientURLs) == 0 {
				return fmt.Errorf("%s has none", m.Name)
			}
		}
		return nil
	})
}
