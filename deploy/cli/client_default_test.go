package cli

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var errCommandRan = errors.New("the command ran")

// runUpToItsWork runs a command line, but replaces the command's work with errCommandRan. So nothing connects to the
// default address.
func runUpToItsWork(t *testing.T, line string) (messages string, err error) {
	t.Helper()
	root := command()
	args := strings.Fields(line)
	cmd, _, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	cmd.RunE = func(*cobra.Command, []string) error { return errCommandRan }
	var stderr strings.Builder
	root.SetErr(&stderr)
	root.SetOut(io.Discard)
	root.SetArgs(args)
	noteRepeatedFlags(root, args)
	err = root.ExecuteContext(t.Context())
	return stderr.String(), err
}

func TestChangeCheckOrCopyOfTheDefaultAddressStopsIfEtcdctlUsesAnother(t *testing.T) {
	t.Setenv("QUARTET_ENDPOINTS", "")
	for _, etcdctl := range []string{"db1:2379", "http://127.0.0.1:23790", "127.0.0.2:2379,https://root:hush@db1:2379", "unix:socket"} {
		t.Setenv("ETCDCTL_ENDPOINTS", etcdctl)
		for _, line := range []string{
			"keys import file", "keys import file --prune /a/ --dry-run=false", "replace-token-key", "member retain m1",
			"member add m4 --peer-urls=http://db4:2380", "member remove m1", "member promote m1", "member replace m1",
			"keys diff file", "doctor", "status --wait=0", "member ok-to-stop m1", "member restart-order",
			"keys export /a/", "snapshot save file", "backup run --to=dir",
		} {
			_, err := runUpToItsWork(t, line)
			if err == nil || !strings.Contains(err.Error(), "nothing was done: ETCDCTL_ENDPOINTS") || strings.Contains(err.Error(), "hush") {
				t.Errorf("%s with %s: got %v, want a refusal that names the variable but not its value", line, etcdctl, err)
			}
		}
	}
}

func TestReadOfTheDefaultAddressNamesTheIgnoredVariable(t *testing.T) {
	t.Setenv("QUARTET_ENDPOINTS", "")
	t.Setenv("ETCDCTL_ENDPOINTS", "db1:2379")
	for _, line := range []string{"status", "status --watch", "top", "usage", "member list", "keys import file --dry-run"} {
		messages, err := runUpToItsWork(t, line)
		if !errors.Is(err, errCommandRan) || !strings.Contains(messages, "reading from 127.0.0.1:2379: ETCDCTL_ENDPOINTS") {
			t.Errorf("%s: got the error %v and the messages %q", line, err, messages)
		}
	}
}

func TestCommandWithoutDoubtAboutItsClusterRunsQuietly(t *testing.T) {
	for _, c := range []struct{ etcdctl, quartet, line string }{
		{"", "", "keys import file"},
		{"127.0.0.1:2379", "", "keys import file"},
		{"https://LOCALHOST:2379/", "", "member remove m1"},
		{"db1:2379, http://[::1]:2379", "", "member remove m1"},
		{"db1:2379", "db2:2379", "keys import file"},
		{"db1:2379", "", "keys import file --endpoints=127.0.0.1:2379"},
		{"db1:2379", "", "status db2:2379"},
		{"db1:2379", "", "balancer"},
		{"db1:2379", "", "bench"},
		{"db1:2379", "", "up"},
		{"db1:2379", "", "backup restore --from=dir --into=db2:2379"},
	} {
		t.Setenv("ETCDCTL_ENDPOINTS", c.etcdctl)
		t.Setenv("QUARTET_ENDPOINTS", c.quartet)
		messages, err := runUpToItsWork(t, c.line)
		if !errors.Is(err, errCommandRan) || messages != "" {
			t.Errorf("%+v: got the error %v and the messages %q", c, err, messages)
		}
	}
}
