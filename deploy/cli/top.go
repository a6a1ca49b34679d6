package cli

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	topInterval = 2 * time.Second
	// topTimeout limits one attempt to get the report.
	topTimeout  = 5 * time.Second
	topLimitMax = 1000
)

type topOptions struct {
	client       *clientFlags
	sort, format string
	limit        int
	once         bool
}

func topCommand() *cobra.Command {
	var o topOptions
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the busiest clients, prefixes, keys and users, and the watchers that are behind",
		Long: `Shows the load of all gateways, averaged over the last 10 seconds. In a terminal, the tables refresh
until you press q or Ctrl-C. With --once, with JSON, or into a pipe or a file, it prints one report.

Each request counts for one prefix, and not for the ancestors of that prefix. A client HOST:* is the sum of
the host's connections that are not listed separately. Under high load, the rows are estimated from samples.
If auth is enabled, the command requires the root role.`,
		SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	o.client = addClientFlags(cmd.Flags())
	cmd.Flags().StringVar(&o.sort, "sort", "requests", "measure that selects and orders the rows: requests, bytes or events")
	cmd.Flags().IntVar(&o.limit, "limit", 10, "maximum number of rows in each table")
	cmd.Flags().BoolVar(&o.once, "once", false, "print one report and exit")
	addFormatFlag(cmd, &o.format)
	return acceptEndpoints(cmd)
}

func (o *topOptions) request() (*gatewaypb.LoadRequest, error) {
	order, known := gatewaypb.LoadRequest_Order_value[strings.ToUpper(o.sort)]
	switch {
	case !known:
		return nil, fmt.Errorf("--sort=%s: use requests, bytes or events", o.sort)
	case o.limit < 1 || o.limit > topLimitMax:
		return nil, fmt.Errorf("--limit=%d: use a number from 1 to %d", o.limit, topLimitMax)
	case o.format != "table" && o.format != "json":
		return nil, fmt.Errorf("--write-out=%s: use table or json", o.format)
	}
	return &gatewaypb.LoadRequest{Order: gatewaypb.LoadRequest_Order(order), Limit: uint32(o.limit)}, nil
}

func (o *topOptions) run(cmd *cobra.Command) error {
	request, err := o.request()
	if err != nil {
		return err
	}
	client, err := o.client.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	report, err := getLoad(ctx, client, request)
	if err != nil {
		return err
	}
	if o.format == "json" {
		return report.writeJSON(out)
	}
	terminal, ok := out.(*os.File)
	if o.once || !ok || !term.IsTerminal(int(terminal.Fd())) {
		_, err = fmt.Fprint(out, report.tables(o.limit))
		return err
	}
	return refreshTop(ctx, os.Stdin, terminal, report, func(ctx context.Context) (*topReport, error) { return getLoad(ctx, client, request) })
}

// refreshTop redraws a terminal until ctx ends, a quit key is pressed or a signal ends the program. It then restores
// the keyboard's mode. While next fails, the terminal shows the error.
func refreshTop(ctx context.Context, keyboard, terminal *os.File, report *topReport, next func(context.Context) (*topReport, error)) error {
	// Wrapping is off, because a wide character takes two columns.
	const wrapOff, wrapOn, clearLine = "\x1b[?7l", "\x1b[?7h", "\r\x1b[K"
	ctx, quit := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer quit()
	ctx, pressed := context.WithCancel(ctx)
	defer pressed()
	footer := ""
	if restore := quitOnKey(keyboard, pressed, suspendJob); restore != nil {
		defer restore()
		defer fmt.Fprint(terminal, clearLine)
		footer = "Press q to quit."
	}
	for failure := error(nil); ctx.Err() == nil; {
		width, height, err := term.GetSize(int(terminal.Fd()))
		if err != nil || width < 1 || height < 1 {
			width, height = 80, 24
		}
		var screen string
		if failure != nil {
			screen = fmt.Sprintf("%v\nRetrying.\n%s", failure, footer)
		} else {
			screen = wrapOff + report.screen(width, height) + footer + wrapOn
		}
		// In raw mode, a line feed does not return the cursor to the first column.
		if _, err := fmt.Fprint(terminal, clearScreen+strings.ReplaceAll(screen, "\n", "\r\n")); err != nil {
			return err
		}
		if clock.Sleep(ctx, topInterval) == nil {
			report, failure = next(ctx)
		}
	}
	return nil
}

func getLoad(ctx context.Context, client *clientv3.Client, r *gatewaypb.LoadRequest) (*topReport, error) {
	report, err := getReport(ctx, client, func(conn *grpc.ClientConn) (*gatewaypb.LoadReport, error) {
		attempt, cancel := context.WithTimeout(ctx, topTimeout)
		defer cancel()
		return gatewaypb.NewLoadClient(conn).Get(attempt, r)
	})
	if err != nil {
		return nil, fmt.Errorf("get the load from %s: %w", strings.Join(client.Endpoints(), ","), err)
	}
	return newTopReport(report), nil
}
