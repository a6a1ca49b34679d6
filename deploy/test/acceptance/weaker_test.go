package acceptance

import (
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

const strictHosts = "--host-whitelist=127.0.0.1"

// addedGateways starts separate gateways beside a target.
type addedGateways struct {
	t  *testing.T
	tg *target
	// consensus is the address of a member.
	consensus string
}

// start returns the address of a new gateway.
func (a addedGateways) start(name string, flags ...string) string {
	port, err := ports.Free(1)
	if err == nil {
		args := []string{"gatewayd", "--name=" + name, "--client-listen=" + ports.Loopback(port), "--consensus=" + a.consensus}
		err = a.tg.Add(name, append(args, flags...)...)
	}
	if err != nil {
		a.t.Fatal(err)
	}
	return ports.Loopback(port)
}

func (a addedGateways) serves(address string) {
	a.t.Helper()
	client, err := a.tg.Client(address)
	if err == nil {
		defer client.Close()
		_, err = client.Get(slowContext(a.t), "key")
	}
	if err != nil {
		a.t.Fatal(err)
	}
}

func (a addedGateways) refuses(name string) {
	a.t.Helper()
	eventually(slowContext(a.t), a.t, name+" exits", func() bool {
		status, exited := a.tg.Exited(name)
		return exited && status != 0
	})
	if log := a.tg.Log(name); !strings.Contains(log, `allow the difference with --host-whitelist=`) {
		a.t.Errorf("the log of %s does not name the flag:\n%s", name, log)
	}
}

func TestWeakerGatewayServesUntilAllMembersAreStricter(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		a, ctx := addedGateways{t, tg, tg.Members()[0].Peer}, slowContext(t)
		running := a.start("running")
		for i, m := range tg.Members() {
			a.serves(running)
			err := tg.Terminate(ctx, m.Name)
			if err == nil {
				err = tg.RestartWith(m.Name, strictHosts)
			}
			if err == nil {
				err = tg.WaitHealthy(ctx, m.Name)
			}
			if err != nil {
				t.Fatal(err)
			}
			if i == 1 {
				a.start("late")
				a.refuses("late")
			}
		}
		a.refuses("running")
		a.serves(a.start("chosen", "--host-whitelist=*"))
	}, harness.Compact)
}

func TestWeakerGatewayServesNobodyInTheSplitMode(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		processes := tg.Processes()
		consensus := processes[slices.IndexFunc(processes, func(p harness.Process) bool { return p.Name == "consensusd-1" })]
		a, ctx := addedGateways{t, tg, consensus.Address}, slowContext(t)
		strict := a.start("strict", strictHosts)
		eventually(ctx, t, "the strict gateway is registered", func() bool {
			list, err := tg.client.MemberList(ctx)
			return err == nil && slices.Contains(list.Members[0].ClientURLs, tg.URL(strict))
		})
		a.start("added")
		a.refuses("added")
		a.serves(tg.Endpoints()[0])

		// Without a store, a new gateway cannot know the others. A read waits there until the store is back.
		u := newUsers(t, tg)
		u.must(nil, tg.Pause("stored-1"))
		conn, err := dial(a.start("blind"))
		u.must(conn, err)
		defer conn.Close()
		eventually(ctx, t, "the gateway accepts clients", func() bool { return strings.Contains(tg.Log("blind"), "serving clients") })
		read := make(chan error)
		go func() {
			_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("key")})
			read <- err
		}()
		u.must(nil, tg.Resume("stored-1"))
		if <-read == nil {
			t.Error("the gateway has served a read")
		}
		a.refuses("blind")
	}, harness.Split)
}
