package cli

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

type echoUsage struct {
	gatewaypb.UnimplementedUsageServer
}

func (echoUsage) Get(_ context.Context, r *gatewaypb.UsageRequest) (*gatewaypb.UsageReport, error) {
	return &gatewaypb.UsageReport{Total: &gatewaypb.Space{Name: r.Prefix}}, nil
}

type failingLoad struct {
	gatewaypb.UnimplementedLoadServer
}

func (failingLoad) Get(context.Context, *gatewaypb.LoadRequest) (*gatewaypb.LoadReport, error) {
	return nil, status.Error(codes.Unavailable, "quartet: no store")
}

func TestReportsFromAMixedCluster(t *testing.T) {
	for _, c := range []struct {
		cmd       *cobra.Command
		arg, want string
	}{
		{usageCommand(), "a/", " a/\n"},
		{usageCommand(), `é"\x00\xff\u009b\\` + "\xfe\n", ` é"\x00\xff\u009b\\\xfe\n` + "\n"},
		{usageCommand(), `a\`, `write a backslash as \\`},
		{topCommand(), "--once", ": no store\n"},
	} {
		t.Run(c.cmd.Name(), func(t *testing.T) {
			t.Parallel()
			old, current := grpc.NewServer(), grpc.NewServer()
			gatewaypb.RegisterUsageServer(current, echoUsage{})
			gatewaypb.RegisterLoadServer(current, failingLoad{})
			serveAfter := func(delay time.Duration, s *grpc.Server) string {
				l, err := net.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(s.Stop)
				time.AfterFunc(delay, func() { _ = s.Serve(l) })
				return "--endpoints=" + l.Addr().String()
			}
			var out strings.Builder
			c.cmd.SetOut(&out)
			c.cmd.SetArgs([]string{c.arg, serveAfter(50*time.Millisecond, current), serveAfter(0, old)})
			if fmt.Fprintln(&out, c.cmd.Execute()); !strings.Contains(out.String(), c.want) {
				t.Errorf("got %q, want %q", &out, c.want)
			}
		})
	}
}
