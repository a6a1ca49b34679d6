package bench

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/bar"
)

// Command is `quartet bench`. The clusters that it starts are of the program
// that it is part of.
func Command() *cobra.Command {
	cfg := DefaultConfig()
	var markdown, csvPath, svg string
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark a running cluster, or compare Quartet with etcd",
		Long: `Measures throughput and latency. With --endpoints, it uses a running cluster. With --targets, it starts
the clusters, alternates between them, and also measures the servers' CPU time per operation and their
peak memory. CPU time and memory are read from /proc, which requires Linux.`,
		Example: "  quartet bench --endpoints 127.0.0.1:2379 --workloads put,get\n" +
			"  quartet bench --targets compact,split,etcd37,etcd34 --rounds 3 --csv bench.csv",
		Args: cobra.NoArgs,
		RunE: runAndWrite(&cfg, &cfg.Clusters, Run, func(out io.Writer, cfg Config, rows []Row) error {
			return errors.Join(
				writeTo(markdown, out, func(w io.Writer) error { return WriteMarkdown(w, cfg, rows) }),
				writeTo(csvPath, io.Discard, func(w io.Writer) error { return WriteCSV(w, rows) }),
				writeTo(svg, io.Discard, func(w io.Writer) error { return Plot(w, rows) }))
		}),
	}
	cfg.AddFlags(cmd.Flags())
	cmd.Flags().StringVar(&markdown, "markdown", "", "file for the results as a Markdown table; empty selects standard output")
	cmd.Flags().StringVar(&csvPath, "csv", "", "file for the results as CSV; empty writes none")
	cmd.Flags().StringVar(&svg, "svg", "", "file for SVG plots of throughput, CPU time and latency; empty writes none")
	cmd.AddCommand(meanwhileCommand(), gatewaysCommand(), leasesCommand(), growthCommand(), scorecardCommand(), countsCommand(), backupCommand(), migrateCommand())
	return cmd
}

// runAndWrite returns the body of a command. It measures with a log and a progress bar on standard error,
// and writes the completed results even after an error. c points into cfg.
func runAndWrite[C, R any](cfg *C, c *Clusters, measure func(context.Context, C, *slog.Logger) ([]R, error),
	write func(io.Writer, C, []R) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) (err error) {
		if c.Quartet == "" {
			if c.Quartet, err = os.Executable(); err != nil {
				return err
			}
		}
		b := bar.New(cmd.ErrOrStderr())
		c.Progress = b.Report
		results, err := measure(cmd.Context(), *cfg, slog.New(slog.NewTextHandler(overBar{cmd.ErrOrStderr(), b}, nil)))
		b.Clear()
		if len(results) == 0 {
			return err
		}
		return errors.Join(err, write(cmd.OutOrStdout(), *cfg, results))
	}
}

// overBar writes lines where a bar stood.
type overBar struct {
	io.Writer
	bar *bar.Bar
}

func (o overBar) Write(line []byte) (int, error) {
	o.bar.Clear()
	return o.Writer.Write(line)
}

// writeTo writes to the named file, or to fallback without a name.
func writeTo(path string, fallback io.Writer, write func(io.Writer) error) error {
	if path == "" {
		return write(fallback)
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// ownCPU is the user and system time of this process: the clients' cost.
func ownCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}
