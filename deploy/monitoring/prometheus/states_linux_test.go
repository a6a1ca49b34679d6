package prometheus

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// state is a fault of the first count processes of one kind.
type state struct {
	daemon, fault string
	count         int
}

// served reports whether clients are served although the processes are dead or frozen.
func (s state) served() bool {
	return s.count == 1 || (s.count == 2 && s.daemon != "member" && s.daemon != "consensusd")
}

// statesOf returns every state of the daemons.
func statesOf(daemons ...string) (all []state) {
	for _, daemon := range daemons {
		for _, fault := range []string{"dead", "frozen", "full"} {
			for count := 1; count <= 3 && (fault != "full" || hasDisk(daemon)); count++ {
				all = append(all, state{daemon, fault, count})
			}
		}
		if daemon == "member" || daemon == "stored" {
			all = append(all, state{daemon, "nearly full", 1})
		}
	}
	return all
}

// sampledStates has each fault and each count of every separate daemon.
var sampledStates = []state{
	{"consensusd", "full", 1}, {"consensusd", "dead", 2}, {"consensusd", "frozen", 3},
	{"stored", "frozen", 1}, {"stored", "full", 2}, {"stored", "dead", 3}, {"stored", "nearly full", 1},
	{"leased", "dead", 1}, {"leased", "dead", 2}, {"leased", "frozen", 3},
	{"gatewayd", "dead", 1}, {"gatewayd", "frozen", 2}, {"gatewayd", "dead", 3},
}

// risks are the faults that a flag of a member causes. In each flag, @ is a temporary directory with a certificate that expires soon.
var risks = map[string]struct{ flags, undo, verdict, severity, alert string }{
	"quota":       {"--quota-backend-bytes=1000000", "--quota-backend-bytes=0", "Degraded", "ticket", "QuartetSpaceQuota"},
	"guard":       {"--audit-log-file=@/audit.log", "--audit-log-file=", "Healthy", "warning", "QuartetWeakerGuard"},
	"certificate": {"--peer-cert-file=@/old.crt --peer-key-file=@/old.key", "--peer-cert-file= --peer-key-file=", "Healthy", "ticket", "QuartetCertificateExpires"},
}

func TestSignalsOfCompactMembers(t *testing.T) {
	tier.Prometheus.Require(t)
	c := startInNamespaces(t, "main", "member")
	if c == nil {
		return
	}
	c.checkRisks()
	for _, s := range statesOf("member") {
		c.checkState(s)
	}
}

// TestSignalsOfSeparateDaemons checks all states only in the group Large, because each takes half a minute.
func TestSignalsOfSeparateDaemons(t *testing.T) {
	tier.Prometheus.Require(t)
	daemons := []string{"consensusd", "stored", "leased", "gatewayd"}
	c := startInNamespaces(t, "", daemons...)
	if c == nil {
		return
	}
	for _, s := range statesOf(daemons...) {
		if tier.Large.Selected() || slices.Contains(sampledStates, s) {
			c.checkState(s)
		}
	}
}

// TestSignalsOfFencedStores fences one store after the other. The first is a ticket, the second puts the data at
// risk, and the third stops the cluster.
func TestSignalsOfFencedStores(t *testing.T) {
	tier.Prometheus.Require(t)
	c := startInNamespaces(t, "main", "member")
	if c == nil {
		return
	}
	client, err := c.Client(endpoint)
	must(t, err)
	defer client.Close()
	value := make([]byte, 500_000)
	_, _ = rand.Read(value) // it never fails
	_, err = client.Put(t.Context(), "large", string(value))
	must(t, err)
	c.await("the replication", c.green)

	c.fence("member1")
	c.await("one fenced store", func(ctx context.Context) error {
		got := c.signals(ctx)
		declared := strings.Fields(diagnosis.StoreFenced.Alerts + " QuartetDegraded")
		slices.Sort(declared)
		firing := slices.Compact(slices.Sorted(slices.Values(got.alerts["ticket"])))
		if got.probe != nil || !got.agree("Degraded", "ticket") || !strings.Contains(got.status, "member m1: fenced") || !slices.Equal(firing, declared) {
			return errors.New(got.String())
		}
		return nil
	})

	c.fence("member2")
	c.await("two fenced stores", func(ctx context.Context) error {
		got := c.signals(ctx)
		if got.probe != nil || !slices.Equal(got.alerts["page"], []string{diagnosis.StoreFenced.Escalation.Alert}) {
			return errors.New(got.String())
		}
		return nil
	})

	c.fence("member3")
	c.await("three fenced stores", func(ctx context.Context) error {
		got := c.signals(ctx)
		if got.probe == nil || !slices.Contains(got.alerts["page"], "QuartetRequestsFail") {
			return errors.New(got.String())
		}
		t.Logf("alerts %v", got.alerts)
		return nil
	})
}

// fence corrupts the largest segment of a member's store, and restarts the member without permission to repair that store.
func (c *watched) fence(member string) {
	must(c.t, c.Terminate(c.t.Context(), member))
	segments, err := filepath.Glob(filepath.Join(c.disks, member, "data", "store", "*", "segments", "*.seg"))
	must(c.t, err)
	var path string
	var largest []byte
	for _, segment := range segments {
		content, err := os.ReadFile(segment)
		must(c.t, err)
		if len(content) > len(largest) {
			path = segment
			largest = content
		}
	}
	largest[len(largest)/2]++
	must(c.t, os.WriteFile(path, largest, 0o600))
	must(c.t, c.RestartWith(member, "--scrub-interval=50ms", "--repairs-per-day=0"))
}

// startInNamespaces makes the test parallel, and runs it again in namespaces of its own. There it returns a healthy cluster,
// whose Prometheus also scrapes a second cluster. In the outer process it returns nil, after the inner test has ended.
func startInNamespaces(t *testing.T, label string, daemons ...string) *watched {
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	env, err := binaries.Environment(t.Context(), []harness.Kind{harness.Compact})
	must(t, err)
	inside, err := machines.InOwnNamespaces(t, env...)
	must(t, err)
	if !inside {
		return nil
	}
	c := startWatched(t, binaries, label, daemons)
	c.await("the start", c.green)
	return c
}

func hasDisk(daemon string) bool { return daemon != "leased" && daemon != "gatewayd" }

func (c *watched) checkState(s state) {
	var struck []string
	for i := range s.count {
		name := fmt.Sprint(s.daemon, i+1)
		struck = append(struck, name)
		switch s.fault {
		case "dead":
			must(c.t, c.Kill(c.t.Context(), name))
		case "frozen":
			must(c.t, c.Pause(name))
		case "full":
			c.resizeDisk(name, 0)
		case "nearly full":
			c.resizeDisk(name, 145<<20)
		}
	}
	c.await(fmt.Sprint(s), func(ctx context.Context) error { return c.reported(ctx, s) })
	if !slices.Contains(struck, "member3") && !slices.Contains(struck, "gatewayd3") {
		_, err := get(c.t.Context(), endpoint+"/livez")
		must(c.t, err)
	}
	for _, name := range struck {
		switch s.fault {
		case "frozen":
			must(c.t, c.Resume(name))
		case "full", "nearly full":
			c.resizeDisk(name, ampleBytes)
		}
	}
	c.await(fmt.Sprint("the end of ", s), func(ctx context.Context) error {
		for _, name := range struck {
			_, exited := c.Exited(name)
			if exited {
				must(c.t, c.Restart(name))
			}
		}
		return c.green(ctx)
	})
}

// reported returns an error unless all views agree with each other and with the probe. A full disk may or may not have stopped
// the writes yet. Dead gateways soon leave the cluster, which is then healthy again, but their ticket stays.
func (c *watched) reported(ctx context.Context, s state) error {
	got := c.signals(ctx)
	served := got.probe == nil
	verdict, severity := "Degraded", "ticket"
	if !served {
		verdict, severity = "Failing", "page"
	} else if s.daemon == "gatewayd" {
		verdict = "Healthy"
	}
	agree := got.agree(verdict, severity) || (got.status == "" && s.count == 3 && !got.doctorPasses && len(got.alerts["page"]) > 0)
	health := (got.health == nil) == served || (served && s.count == 3)
	mayStop := s.daemon == "gatewayd" && served
	if !agree || !health || (s.fault != "full" && served != s.served()) || (!strings.HasSuffix(s.fault, "full") && (got.stop == nil) != mayStop) {
		return errors.New(got.String())
	}
	c.t.Logf("%v: %s; alerts %v", s, got.console, got.alerts)
	return nil
}

// checkRisks gives one member each flag in turn. The cluster serves, and only the alert of that finding may fire.
func (c *watched) checkRisks() {
	dir := c.t.TempDir()
	public, private, err := ed25519.GenerateKey(nil)
	must(c.t, err)
	template := &x509.Certificate{NotAfter: time.Now().AddDate(0, 0, 1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(c.t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(c.t, err)
	must(c.t, os.WriteFile(filepath.Join(dir, "old.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	must(c.t, os.WriteFile(filepath.Join(dir, "old.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	client, err := c.Client(endpoint)
	must(c.t, err)
	defer client.Close()
	_, err = client.Put(c.t.Context(), "large", strings.Repeat("x", 920_000))
	must(c.t, err)
	restart := func(flags string) {
		must(c.t, c.Terminate(c.t.Context(), "member1"))
		must(c.t, c.RestartWith("member1", strings.Fields(strings.ReplaceAll(flags, "@", dir))...))
	}
	for name, r := range risks {
		restart(r.flags)
		c.await(name, func(ctx context.Context) error {
			got := c.signals(ctx)
			if errors.Join(got.probe, got.stop) != nil || !got.agree(r.verdict, r.severity) || !slices.Equal(slices.Compact(got.alerts[r.severity]), []string{r.alert}) {
				return errors.New(got.String())
			}
			return nil
		})
		restart(r.undo)
		c.await("the end of "+name, c.green)
	}
}

// ampleBytes is the free space of a disk without a fault.
const ampleBytes = 8 << 30

// mountDisk gives a process a disk of its own. The padding keeps a full disk above the smallest size that a daemon believes.
func (c *watched) mountDisk(process string) (dataDir string) {
	dir := filepath.Join(c.disks, process)
	must(c.t, os.Mkdir(dir, 0o700))
	must(c.t, syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprint("size=", uint64(ampleBytes))))
	c.t.Cleanup(func() { must(c.t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	must(c.t, os.WriteFile(filepath.Join(dir, "padding"), make([]byte, 32<<20), 0o600))
	return filepath.Join(dir, "data")
}

// resizeDisk sets the free space of a disk. It tries again if the process has written meanwhile.
func (c *watched) resizeDisk(process string, free uint64) {
	dir := filepath.Join(c.disks, process)
	c.await("the size of "+process, func(context.Context) error {
		var disk syscall.Statfs_t
		must(c.t, syscall.Statfs(dir, &disk))
		return syscall.Mount("", dir, "", syscall.MS_REMOUNT, fmt.Sprint("size=", (disk.Blocks-disk.Bfree)*uint64(disk.Bsize)+free))
	})
}
