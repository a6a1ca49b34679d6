package acceptance

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// promptly limits each call and command while a daemon is dead. A wait for that daemon takes longer, or ends in an error.
const promptly = 9 * time.Second

// everyCall has a request for each method of etcd's API, in an order in which they succeed. The key is "a", the election
// is "e", and $NAME is a value that deadDaemon has seen.
var everyCall = []struct{ method, request string }{
	{"Put", `{"key":"YQ=="}`},
	{"Range", `{"key":"YQ=="}`},
	{"Range", `{"key":"YQ==","range_end":"eg==","serializable":true}`},
	{"RangeStream", `{"key":"YQ=="}`},
	{"Txn", `{"success":[{"request_put":{"key":"YQ=="}}]}`},
	{"Watch", `{"create_request":{"key":"YQ==","start_revision":$revision,"prev_kv":true}}`},
	{"DeleteRange", `{"key":"YQ=="}`},
	{"Compact", `{"revision":$revision,"physical":true}`},
	{"LeaseGrant", `{"ID":7,"TTL":600}`},
	{"LeaseKeepAlive", `{"ID":7}`},
	{"LeaseTimeToLive", `{"ID":7,"keys":true}`},
	{"LeaseLeases", `{}`},
	{"Lock", `{"name":"bA==","lease":7}`},
	{"Unlock", `{"key":"bC83"}`},
	{"Campaign", `{"name":"ZQ==","lease":7}`},
	{"Proclaim", `{"leader":{"name":"ZQ==","key":"ZS83","rev":$rev,"lease":7}}`},
	{"Leader", `{"name":"ZQ=="}`},
	{"Observe", `{"name":"ZQ=="}`},
	{"Resign", `{"leader":{"name":"ZQ==","key":"ZS83","rev":$rev,"lease":7}}`},
	{"LeaseRevoke", `{"ID":7}`},
	{"MemberList", `{"linearizable":true}`},
	{"MemberAdd", `{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}`},
	{"MemberUpdate", `{"ID":$ID,"peerURLs":["http://127.0.0.1:2"]}`},
	{"MemberPromote", `{"ID":$ID}`},
	{"MemberRemove", `{"ID":$ID}`},
	{"Alarm", `{}`},
	{"Alarm", `{"action":"DEACTIVATE","alarm":"NOSPACE"}`},
	{"Status", `{}`},
	{"Snapshot", `{}`},
	{"Hash", `{}`},
	{"HashKV", `{}`},
	{"Defragment", `{}`},
	{"Downgrade", `{"version":"3.6"}`},
	{"MoveLeader", `{"targetID":$m2}`},
	{"UserAdd", `{"name":"bob","password":"bob"}`},
	{"UserChangePassword", `{"name":"bob","password":"new"}`},
	{"RoleAdd", `{"name":"bob"}`},
	{"RoleGrantPermission", `{"name":"bob","perm":{"key":"YQ=="}}`},
	{"UserGrantRole", `{"user":"bob","role":"bob"}`},
	{"Authenticate", `{"name":"bob","password":"new"}`},
	{"UserGet", `{"name":"bob"}`},
	{"UserList", `{}`},
	{"RoleGet", `{"role":"bob"}`},
	{"RoleList", `{}`},
	{"UserRevokeRole", `{"name":"bob","role":"bob"}`},
	{"RoleRevokePermission", `{"role":"bob","key":"YQ=="}`},
	{"RoleDelete", `{"role":"bob"}`},
	{"UserDelete", `{"name":"bob"}`},
	{"AuthStatus", `{}`},
	{"AuthDisable", `{}`},
	{"AuthEnable", `{}`},
}

// everyCommand has the commands that use a running cluster, without their client flags.
var everyCommand = []string{
	"status", "doctor --data-dir $dir", "top --once", "usage",
	"keys import $dir/keys.yaml", "keys diff $dir/keys.yaml", "keys export /k/", "snapshot save $dir/saved.db",
	"member list", "member restart-order", "member ok-to-stop m3", "member retain m1 m2 m3",
	"member add m4 --learner --auto-promote=false --peer-urls http://127.0.0.1:1", "member remove $added",
	"replace-token-key",
}

// deadDaemon is a split cluster with auth, in which m1 has led until one daemon was killed. Clients use the gateway of m1.
type deadDaemon struct {
	*users
	endpoints string
	// failures has a pattern for the error of each call that must fail, and of each command that may.
	failures map[string]string
	seen     map[string]string
}

func TestNothingDependsOnOneDaemon(t *testing.T) {
	tier.Slow.Require(t)
	testWithoutDaemons(t, "consensusd-1", "stored-1")
}

func TestNothingDependsOnAnyOtherDaemon(t *testing.T) {
	tier.Release.Require(t)
	testWithoutDaemons(t, "leased-1", "consensusd-2", "stored-2", "nats", "gatewayd-3")
}

// testWithoutDaemons makes every call and runs every command while each of the daemons in turn is dead.
func testWithoutDaemons(t *testing.T, daemons ...string) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3, Env: one.Env}, func(t *testing.T, tg *target) {
		newUsers(t, tg).enable()
		cases := map[string]struct {
			// blamed names the daemon in the output of the commands that check the cluster.
			blamed   string
			failures map[string]string
		}{
			"consensusd-1": {"m1.*consensusd", map[string]string{
				"Hash": "consensusd of member m1", "HashKV": "consensusd of member m1", "MoveLeader": "not leader",
			}},
			"stored-1": {"m1.*stored", map[string]string{
				"Hash": "stored of member m1", "HashKV": "stored of member m1", "Defragment": "stored of member m1",
			}},
			"leased-1":     {"m1.*leased", map[string]string{}},
			"consensusd-2": {"m2.*consensusd", map[string]string{"MoveLeader": "consensusd of member m2"}},
			"stored-2":     {"m2.*stored", map[string]string{}},
			"nats":         {"NATS", map[string]string{}},
			"gatewayd-3":   {tg.Endpoints()[2], map[string]string{}},
		}
		for _, daemon := range daemons {
			c := cases[daemon]
			passed := t.Run(daemon, func(t *testing.T) {
				d := &deadDaemon{users: newUsers(t, tg), endpoints: tg.Endpoints()[0], failures: c.failures}
				d.failures["MemberPromote"] = "in sync with leader" // the learner never starts
				d.failures["doctor"] = c.blamed
				d.failures["member ok-to-stop"] = c.blamed
				d.kill(daemon)
				d.callAll()
				if daemon == "gatewayd-3" {
					d.endpoints = tg.Endpoints()[2] + "," + d.endpoints
				}
				d.runAll()
				d.must(nil, tg.Restart(daemon))
			})
			if !passed {
				return
			}
		}
	}, harness.Split)
}

// kill waits until the cluster is healthy, makes m1 the leader, and kills a daemon.
func (d *deadDaemon) kill(daemon string) {
	d.must(d.quartet(d.ctx, "status --wait 1m"))
	d.ctx = d.as("root")
	d.seen = map[string]string{"dir": d.t.TempDir()}
	list, err := pb.NewClusterClient(d.tg.conn).MemberList(d.ctx, &pb.MemberListRequest{})
	d.must(nil, err)
	for _, m := range list.Members {
		d.seen[m.Name] = fmt.Sprint(m.ID)
	}
	eventually(d.ctx, d.t, "m1 leads", func() bool {
		for _, endpoint := range d.tg.Endpoints() {
			conn, err := dial(endpoint)
			d.must(nil, err)
			defer conn.Close()
			_, _ = d.call(conn, "MoveLeader", `{"targetID":$m1}`) // only the leader's gateway accepts it
		}
		status, _ := d.call(d.tg.conn, "Status", `{}`)
		return regexp.MustCompile(`"leader": ?"` + d.seen["m1"]).MatchString(status)
	})
	d.must(nil, d.tg.Kill(d.ctx, daemon))
}

// etcdMethods returns the methods of etcd's API by name.
func etcdMethods(t *testing.T) map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	for _, name := range []protoreflect.FullName{
		"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease", "etcdserverpb.Cluster", "etcdserverpb.Maintenance",
		"etcdserverpb.Auth", "v3lockpb.Lock", "v3electionpb.Election",
	} {
		service, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			t.Fatal(err)
		}
		methods := service.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			all[string(methods.Get(i).Name())] = methods.Get(i)
		}
	}
	return all
}

func (d *deadDaemon) expand(text string) string {
	return os.Expand(text, func(name string) string { return d.seen[name] })
}

// call sends one request, and returns the first response as JSON.
func (d *deadDaemon) call(conn *grpc.ClientConn, method, body string) (string, error) {
	ctx, cancel := context.WithTimeout(d.ctx, promptly)
	defer cancel()
	m := etcdMethods(d.t)[method]
	request := dynamicpb.NewMessage(m.Input())
	d.must(nil, protojson.Unmarshal([]byte(d.expand(body)), request))
	desc := &grpc.StreamDesc{ClientStreams: m.IsStreamingClient(), ServerStreams: m.IsStreamingServer()}
	stream, err := conn.NewStream(ctx, desc, fmt.Sprintf("/%s/%s", m.Parent().FullName(), method))
	if err != nil {
		return "", err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the error
	response := dynamicpb.NewMessage(m.Output())
	err = stream.RecvMsg(response)
	return protojson.MarshalOptions{}.Format(response), err
}

// remembered matches the values that later requests and commands need. The first ID of a response is that of an added member.
var remembered = regexp.MustCompile(`"(revision|rev|ID)": ?"(\d+)"|(added) member (\w+)`)

// judge fails the test unless a call or a command has succeeded, or has failed as it may.
func (d *deadDaemon) judge(name, output string, err error) {
	d.t.Helper()
	matches := remembered.FindAllStringSubmatch(output, -1)
	for i := len(matches) - 1; i >= 0; i-- {
		m := matches[i]
		if m[1] != "ID" || name == "MemberAdd" {
			d.seen[cmp.Or(m[1], m[3])] = cmp.Or(m[2], m[4])
		}
	}
	pattern := d.failures[name]
	if err != nil && (pattern == "" || !regexp.MustCompile(pattern).MatchString(output+err.Error())) {
		d.t.Errorf("%s: %v\n%s", name, err, output)
	}
}

func (d *deadDaemon) callAll() {
	missing := etcdMethods(d.t)
	for _, c := range everyCall {
		delete(missing, c.method)
		response, err := d.call(d.tg.conn, c.method, c.request)
		d.judge(c.method, response, err)
		if err == nil && d.failures[c.method] != "" {
			d.t.Errorf("%s has succeeded without the daemon: %s", c.method, response)
		}
	}
	for method := range missing {
		d.t.Errorf("everyCall lacks %s", method)
	}
}

func (d *deadDaemon) quartet(ctx context.Context, command string) (string, error) {
	return d.tg.Quartet(ctx, append(strings.Fields(d.expand(command)), "--endpoints="+d.endpoints, "--user=root:root")...)
}

// runAll runs every command, and then checks that a snapshot and a new backup have the last write.
func (d *deadDaemon) runAll() {
	dir := d.seen["dir"]
	d.must(nil, os.WriteFile(filepath.Join(dir, "keys.yaml"), []byte("/k/a: "+d.t.Name()), 0o600))
	for _, command := range everyCommand {
		ctx, cancel := context.WithTimeout(d.ctx, promptly)
		output, err := d.quartet(ctx, command)
		cancel()
		d.judge(regexp.MustCompile(`^(member \S+|\S+)`).FindString(command), output, err)
	}
	saved, err := os.ReadFile(filepath.Join(dir, "saved.db"))
	if !strings.Contains(string(saved), d.t.Name()) {
		d.t.Errorf("the snapshot lacks the last write: %v", err)
	}
	d.ctx = d.as("root") // the key that signs tokens is replaced
	response, err := d.call(d.tg.conn, "Range", `{"key":"YQ=="}`)
	d.judge("Range", response, err)
	backup := filepath.Join(dir, "backup")
	d.must(nil, d.tg.Add("backup", "backup", "run", "--to="+backup, "--endpoints="+d.endpoints, "--user=root:root"))
	ctx, cancel := context.WithTimeout(d.ctx, promptly)
	defer cancel()
	eventually(ctx, d.t, "the backup has its first base", func() bool {
		bases, _ := filepath.Glob(filepath.Join(backup, "*", "*base*")) // the pattern is valid
		return len(bases) > 0
	})
	d.must(d.tg.Quartet(ctx, "backup", "restore", "--from="+backup, "--to-revision="+d.seen["revision"], "--prefix=/k/",
		"--into="+d.endpoints, "--user=root:root"))
	d.must(nil, d.tg.Kill(d.ctx, "backup"))
}
