package acceptance

import (
	"errors"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestSeparateGatewayInheritsSettingsAndNamesDifferences(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	opts := harness.Options{
		Members: 1, Args: []string{"--max-request-bytes=8000000", "--max-txn-ops=500"},
		Env: []string{"QUARTET_GATEWAYD_MAX_TXN_OPS=128"}, // the default
	}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		ctx, must := slowContext(t), newUsers(t, tg).must
		list, err := tg.client.MemberList(ctx)
		must(nil, err)
		port, err := ports.Free(1)
		must(nil, err)
		must(nil, tg.Add("apart", "gatewayd", "--consensus="+list.Members[0].PeerURLs[0], "--client-listen="+ports.Loopback(port)))
		cl, err := tg.Client(ports.Loopback(port))
		must(nil, err)
		defer cl.Close()
		must(cl.Put(ctx, "large", strings.Repeat("x", 1_800_000)))

		must(nil, errors.Join(tg.Kill(ctx, "m1"), tg.RestartWith("m1", "--bcrypt-cost=5")))
		for _, difference := range []string{"--max-txn-ops is 128, but 500 at member m1", "--bcrypt-cost is 10, but 5 at member m1"} {
			eventually(ctx, t, "the log has: "+difference, func() bool { return strings.Contains(tg.Log("apart"), difference) })
		}
	}, harness.Compact)
}
