package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/deploy/ports"
)

// TestCompatibilityReference fails if reference/compatibility.md does not describe what a running member
// serves and which of etcd's flags it accepts.
func TestCompatibilityReference(t *testing.T) {
	first, err := ports.Free(3)
	if err != nil {
		t.Fatal(err)
	}
	client, peer, metrics := ports.Loopback(first), "http://"+ports.Loopback(first+1), "http://"+ports.Loopback(first+2)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	stop := startMember(t, ctx, "--data-dir="+t.TempDir(), "--listen-client-urls=http://"+client, "--advertise-client-urls=http://"+client,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--listen-metrics-urls="+metrics, "--enable-pprof")
	defer stop()
	conn, err := grpc.NewClient(client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	p := apiProbe{t: t, conn: conn, clientURL: "http://" + client, metricsURL: metrics}
	checkPage(t, "compatibility.md", map[string]string{"RPCs": p.rpcTable(ctx), "Routes": p.routeTable(ctx), "Flags": etcdFlagTable(t)})
}

// probeRequests holds, as JSON, the requests of the RPCs that would block on an empty request.
// The key of Put is "e/1", which makes it the leader of the election "e". Lease 1 does not exist.
var probeRequests = map[protoreflect.Name]string{
	"Put":      `{"key":"ZS8x"}`,
	"Observe":  `{"name":"ZQ=="}`,
	"Watch":    `{"create_request":{"key":"ZQ=="}}`,
	"Lock":     `{"name":"bA==","lease":1}`,
	"Campaign": `{"name":"Yw==","lease":1}`,
}

// unsupportedRequests holds requests that etcd serves and Quartet answers with Unimplemented.
var unsupportedRequests = map[protoreflect.Name]struct{ request, description string }{
	"Downgrade": {`{"action":"ENABLE","version":"3.6"}`, "except the action `ENABLE`"},
}

// etcdRoutes are the routes of etcd's client port other than the JSON API.
var etcdRoutes = []struct{ path, note string }{
	{"/health", ""},
	{"/livez", ""},
	{"/livez/serializable_read", ""},
	{"/readyz", ""},
	{"/readyz/data_corruption", ""},
	{"/readyz/linearizable_read", ""},
	{"/readyz/non_learner", ""},
	{"/readyz/serializable_read", ""},
	{"/metrics", "see [Metrics](metrics.md)"},
	{"/version", ""},
	{"/debug/vars", ""},
	{"/debug/pprof/", "requires `--enable-pprof`"},
	{"/debug/requests", "etcd serves it at the log level debug"},
	{"/debug/events", "etcd serves it at the log level debug"},
	{"/config/local/log", "etcd 3.4 only; see [Reloading](flags.md#reloading)"},
	{"/v2/keys", "the v2 API, which etcd 3.6 removed"},
}

// apiProbe finds out what a member serves by sending it requests.
type apiProbe struct {
	t                     *testing.T
	conn                  *grpc.ClientConn
	clientURL, metricsURL string
}

// etcdMethods returns every RPC of the proto files that define etcd's client API.
func etcdMethods(t *testing.T) (all []protoreflect.MethodDescriptor) {
	for _, name := range []protoreflect.FullName{"etcdserverpb.KV", "v3lockpb.Lock", "v3electionpb.Election"} {
		service, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			t.Fatal(err)
		}
		services := service.ParentFile().Services()
		for i := range services.Len() {
			methods := services.Get(i).Methods()
			for j := range methods.Len() {
				all = append(all, methods.Get(j))
			}
		}
	}
	return all
}

func (p apiProbe) rpcTable(ctx context.Context) string {
	table := tableHead("Service", "RPC", "Supported", "JSON routes (POST)")
	for _, method := range etcdMethods(p.t) {
		request := cmp.Or(probeRequests[method.Name()], "{}")
		support := yesNo(p.implements(ctx, method, request))
		if except, ok := unsupportedRequests[method.Name()]; ok && !p.implements(ctx, method, except.request) {
			support += ", " + except.description
		}
		var routes []string
		for _, path := range jsonRoutes(method) {
			for _, alias := range []string{path, strings.Replace(path, "/v3/", "/v3beta/", 1)} {
				if !p.serves(ctx, http.MethodPost, p.clientURL+alias, request) {
					p.t.Errorf("%s is not served", alias)
				}
			}
			routes = append(routes, codeSpan(path))
		}
		table += tableRow(string(method.Parent().Name()), codeSpan(string(method.Name())), support, cmp.Or(strings.Join(routes, ", "), "none, as in etcd"))
	}
	return table
}

func jsonRoutes(method protoreflect.MethodDescriptor) (paths []string) {
	rule, _ := proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule)
	if rule == nil {
		return nil
	}
	for _, binding := range append([]*annotations.HttpRule{rule}, rule.AdditionalBindings...) {
		paths = append(paths, binding.GetPost())
	}
	return paths
}

// implements reports whether the first response to a request is anything other than Unimplemented.
func (p apiProbe) implements(ctx context.Context, method protoreflect.MethodDescriptor, request string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	message := dynamicpb.NewMessage(method.Input())
	if err := protojson.Unmarshal([]byte(request), message); err != nil {
		p.t.Fatal(err)
	}
	desc := &grpc.StreamDesc{ClientStreams: method.IsStreamingClient(), ServerStreams: method.IsStreamingServer()}
	stream, err := p.conn.NewStream(ctx, desc, fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()))
	if err != nil {
		p.t.Fatal(err)
	}
	if err := stream.SendMsg(message); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, RecvMsg returns the status
		p.t.Fatal(err)
	}
	err = stream.RecvMsg(dynamicpb.NewMessage(method.Output()))
	if ctx.Err() != nil {
		p.t.Fatalf("%s did not respond: %v", method.FullName(), err)
	}
	return status.Code(err) != codes.Unimplemented
}

func (p apiProbe) routeTable(ctx context.Context) string {
	table := tableHead("Route", "On client URLs", "On metrics URLs", "Note")
	for _, route := range etcdRoutes {
		table += tableRow(codeSpan(route.path), yesNo(p.serves(ctx, http.MethodGet, p.clientURL+route.path, "")),
			yesNo(p.serves(ctx, http.MethodGet, p.metricsURL+route.path, "")), route.note)
	}
	return table
}

// serves reports whether a route has a handler. A handler may itself respond with 404, but then with etcd's error.
func (p apiProbe) serves(ctx context.Context, method, url, body string) bool {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		p.t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNotFound {
		return response.StatusCode != http.StatusNotImplemented
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return strings.Contains(string(text), "etcdserver: ")
}

func yesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// etcdFlagTable classifies each of etcd's flags. The help shows exactly the flags that are honoured. Each other
// flag is set to a sample value, to see whether a first start refuses it or warns about it.
func etcdFlagTable(t *testing.T) string {
	table := tableHead("Flag", "In `quartet member`")
	all := pflag.NewFlagSet("member", pflag.ContinueOnError)
	etcdflags.Register(all)
	dir := t.TempDir()
	all.VisitAll(func(f *pflag.Flag) {
		treatment := "honoured"
		if f.Hidden {
			treatment = hiddenFlagTreatment(t, f, dir)
		}
		table += tableRow(codeSpan("--"+f.Name), treatment)
	})
	return table
}

func hiddenFlagTreatment(t *testing.T, f *pflag.Flag, dataDir string) string {
	samples := map[string]string{"proxy": "on", "feature-gates": "AllBeta=true"}
	value := cmp.Or(samples[f.Name], f.NoOptDefVal, f.DefValue, "sample")
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	flags := etcdflags.Register(fs)
	if err := fs.Parse([]string{"--data-dir=" + dataDir, "--" + f.Name + "=" + value}); err != nil {
		t.Fatal(err)
	}
	c, err := flags.Config(nil)
	switch {
	case err != nil && f.Name == "proxy":
		return "**refused**, unless it is `off`"
	case err != nil && strings.Contains(err.Error(), "discovery service"):
		return "**refused** if the first start depends on it; otherwise no effect"
	case err != nil || !slices.ContainsFunc(c.WithoutEffect, func(s string) bool { return strings.HasPrefix(s, "--"+f.Name+"=") }):
		t.Errorf("--%s=%s is not reported as having no effect (error: %v)", f.Name, value, err)
	case len(c.Warnings) > 0:
		return "no effect; logs a warning"
	case f.Value.Type() == "string" && f.NoOptDefVal != "":
		return "no effect, as in etcd"
	}
	return "no effect"
}
