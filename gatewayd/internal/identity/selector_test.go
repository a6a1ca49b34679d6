package identity_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/services/cluster"
)

// fixedDirectory has a view that never changes.
type fixedDirectory struct {
	members.Directory
	view cluster.View
}

func (d fixedDirectory) View() cluster.View     { return d.view }
func (fixedDirectory) Changed() <-chan struct{} { return nil }

func TestOnlyASeparateGatewayTakesASubstitute(t *testing.T) {
	v := view("m1", "m2")
	v.ClusterID = 1
	v.Leader = v.Members[0].Id
	v.Local = 0xdead
	for member, want := range map[string]bool{"m3": true, identity.Local: false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			s := identity.Selector{Gateway: identity.Gateway{Member: member}, Directory: fixedDirectory{view: v}, Log: slog.New(slog.DiscardHandler)}
			id, err := s.Select(ctx)
			if (err == nil) != want {
				t.Errorf("--member %s: got %x, %v", member, id.MemberID, err)
			}
		})
	}
}
