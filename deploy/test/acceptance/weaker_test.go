package acceptance

import (
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gorilla/websocket"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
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

// restart restarts a member with further flags.
func (a addedGateways) restart(name string, flags ...string) {
	a.t.Helper()
	ctx := slowContext(a.t)
	err := a.tg.Terminate(ctx, name)
	if err == nil {
		err = a.tg.RestartWith(name, flags...)
	}
	if err == nil {
		err = a.tg.WaitHealthy(ctx, name)
	}
	if err != nil {
		a.t.Fatal(err)
	}
}

func TestWeakerGatewaysExitOneByOneAfterAllMembersAreStricter(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		a := addedGateways{t, tg, tg.Members()[0].Peer}
		first := a.start("first", "--registration-ttl=2s")
		second := a.start("second") // its turn comes after the end of the test
		for i, m := range tg.Members() {
			a.serves(first)
			a.serves(second)
			a.restart(m.Name, strictHosts)
			if i == 1 {
				a.start("late")
				a.refuses("late")
			}
		}
		a.refuses("first")
		eventually(slowContext(t), t, "the second gateway waits for a later turn", func() bool { return strings.Contains(tg.Log("second"), "in=2m0s") })
		a.serves(second)
		a.serves(a.start("chosen", "--host-whitelist=*"))
	}, harness.Compact)
}

// pageWatches opens a watch as a web page does. It returns nil if the gateway refuses the page.
func pageWatches(t *testing.T, address, origin string) *websocket.Conn {
	t.Helper()
	header := http.Header{"Origin": {origin}, "User-Agent": {"Mozilla/5.0"}}
	conn, response, err := new(websocket.Dialer).DialContext(slowContext(t), "ws://"+address+"/v3/watch", header)
	if response != nil {
		_ = response.Body.Close()
	}
	if errors.Is(err, websocket.ErrBadHandshake) {
		return nil
	}
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
		deadline, _ := slowContext(t).Deadline()
		err = errors.Join(conn.SetReadDeadline(deadline), conn.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"YQ=="}}`)))
	}
	if err == nil {
		_, _, err = conn.ReadMessage()
	}
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestRunningGatewaysAdoptStricterGuards(t *testing.T) {
	t.Parallel()
	const kept, dropped = "https://app.example", "https://old.example"
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		member, ctx := tg.Members()[0], slowContext(t)
		a := addedGateways{t, tg, member.Peer}
		a.restart(member.Name, "--cors="+kept+","+dropped)
		watches := map[string][]*websocket.Conn{}
		gateways := []string{a.start("first"), a.start("second")}
		for _, address := range gateways {
			a.serves(address)
			for _, origin := range []string{kept, dropped} {
				watches[origin] = append(watches[origin], pageWatches(t, address, origin))
			}
		}
		expect := func(origin string, receives bool) {
			t.Helper()
			newUsers(t, tg).must(tg.client.Put(ctx, "a", "value"))
			for _, conn := range watches[origin] {
				_, message, err := conn.ReadMessage()
				if strings.Contains(string(message), `"events"`) != receives || os.IsTimeout(err) {
					t.Errorf("the watch of %s has received %s, %v", origin, message, err)
				}
			}
		}
		adopt := func(flag, refused string) {
			t.Helper()
			a.restart(member.Name, flag)
			for _, address := range gateways {
				eventually(ctx, t, "the gateway refuses "+refused, func() bool { return pageWatches(t, address, refused) == nil })
				a.serves(address)
			}
			expect(refused, false)
		}
		adopt("--cors="+kept, dropped)
		expect(kept, true)
		for _, name := range []string{"first", "second"} {
			eventually(ctx, t, name+" publishes its new guard", func() bool {
				status, err := gatewaypb.NewOverviewClient(tg.client.ActiveConnection()).Get(ctx, &gatewaypb.GetRequest{})
				return err == nil && slices.ContainsFunc(status.Gateways, func(g *gatewaypb.Gateway) bool {
					return g.Name == name && len(g.Weaknesses)+len(g.Differences) == 0
				})
			})
		}
		watches[kept] = []*websocket.Conn{pageWatches(t, gateways[0], kept)}
		adopt("--enable-grpc-gateway=false", kept)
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
