package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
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

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// TestCompatibilityReference fails if reference/compatibility.md does not describe what a running member
// serves and which of etcd's flags it accepts.
func TestCompatibilityReference(t *testing.T) {
	skipIfShort(t)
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

	p := apiProbe{t: t, conn: conn, clientURL: "http://" + client}
	p.checkRPCs(ctx)
	p.checkRoutes(ctx, p.clientURL, clientRoutes)
	p.checkRoutes(ctx, metrics, metricsRoutes)
	checkPage(t, "compatibility.md", map[string]string{"Flags": etcdFlagTable(t)})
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

// The routes of etcd other than the JSON API, as the page groups them.
const (
	metricsRoutes = "/health /metrics /livez /livez/serializable_read " +
		"/readyz /readyz/data_corruption /readyz/linearizable_read /readyz/non_learner /readyz/serializable_read"
	clientRoutes  = metricsRoutes + " /version /debug/vars /debug/pprof/"
	missingRoutes = "/debug/requests /debug/events /config/local/log /v2/keys"
)

// apiProbe finds out what a member serves by sending it requests.
type apiProbe struct {
	t         *testing.T
	conn      *grpc.ClientConn
	clientURL string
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

// checkRPCs fails unless the member serves every RPC and its JSON routes, with the one exception that the page names.
func (p apiProbe) checkRPCs(ctx context.Context) {
	for _, method := range etcdMethods(p.t) {
		request := cmp.Or(probeRequests[method.Name()], "{}")
		if !p.implements(ctx, method, request) {
			p.t.Errorf("%s is not served", method.FullName())
		}
		if method.Name() == "Downgrade" && p.implements(ctx, method, `{"action":"ENABLE","version":"3.6"}`) {
			p.t.Error("Downgrade serves the action ENABLE, which the page lists as missing")
		}
		for _, path := range jsonRoutes(method) {
			for _, alias := range []string{path, strings.Replace(path, "/v3/", "/v3beta/", 1)} {
				if !p.serves(ctx, http.MethodPost, p.clientURL+alias, request) {
					p.t.Errorf("%s is not served", alias)
				}
			}
		}
	}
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

// checkRoutes fails unless a URL serves exactly the given routes of etcd.
func (p apiProbe) checkRoutes(ctx context.Context, url, routes string) {
	for path := range strings.FieldsSeq(clientRoutes + " " + missingRoutes) {
		if got := p.serves(ctx, http.MethodGet, url+path, ""); got != slices.Contains(strings.Fields(routes), path) {
			p.t.Errorf("%s is served: %t, but the page says otherwise", url+path, got)
		}
	}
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

// etcdFlagTable groups etcd's flags by their treatment. The help shows exactly the flags that are honoured. Each other
// flag is set to a sample value, to see whether a first start refuses it, and what it reports.
func etcdFlagTable(t *testing.T) string {
	all := pflag.NewFlagSet("member", pflag.ContinueOnError)
	etcdflags.Register(all)
	dir, groups := t.TempDir(), map[string][]string{}
	all.VisitAll(func(f *pflag.Flag) {
		treatment := "**Honoured**"
		if f.Hidden {
			treatment = hiddenFlagTreatment(t, f, dir)
		}
		groups[treatment] = append(groups[treatment], codeSpan("--"+f.Name))
	})
	table := tableHead("In `quartet member`", "Flags")
	for _, treatment := range slices.Sorted(maps.Keys(groups)) {
		table += tableRow(treatment, strings.Join(groups[treatment], ", "))
	}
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
	i := slices.IndexFunc(c.WithoutEffect, func(s string) bool { return strings.HasPrefix(s, "--"+f.Name+"=") })
	switch {
	case err != nil && (f.Name == "proxy" || strings.Contains(err.Error(), "discovery service")):
		return "**Refused** at [some first starts](#refused-starts); otherwise no effect"
	case err != nil || i < 0:
		t.Fatalf("--%s=%s is not reported as having no effect (error: %v)", f.Name, value, err)
	case len(c.Warnings) > 0:
		return "**No effect**, with a warning"
	case f.Value.Type() == "string" && f.NoOptDefVal != "":
		return "**No effect**, as in etcd"
	}
	if _, reason, found := strings.Cut(c.WithoutEffect[i], ", because "); found {
		return "**Built in**: " + reason
	}
	return "**No effect**"
}
