package compose

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/deploy/test/workload"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

var soakFor = flag.Duration("soak", 30*time.Minute, "how long TestSoak loads the cluster; below 30m, the warm-up is too short")

const (
	rootPassword = "change-me"
	// A round runs one workload of the robustness test. It must end within the retention of the history.
	roundLasts       = time.Minute
	historyRetention = "3m"
	roundsPerRestart = 3
	callPause        = 100 * time.Millisecond
	sampleEvery      = 10 * time.Second
	// windowMax limits the warm-up, and the two periods whose samples are compared. Each is at most a third of the soak.
	windowMax = 20 * time.Minute
)

// soaked is a cluster with three gateways, TLS, auth, the backup and automatic compaction.
type soaked struct {
	*composed
	tls       *tls.Config
	root      *clientv3.Client
	processes []*process
}

// TestSoak loads a cluster for a long time, and restarts its daemons in turn. The cluster must keep the guarantees of the
// robustness test, no process may grow, and the backup must restore the same data. With -artifacts, the samples are kept.
func TestSoak(t *testing.T) {
	tier.Soak.Require(t)
	s := startSoaked(t)
	visitors := s.startVisitors()
	defer visitors.stop()
	restarted := slices.DeleteFunc(slices.Clone(s.processes), func(p *process) bool { return !p.restarts })
	began := time.Now()
	for round := 0; time.Since(began) < *soakFor; round++ {
		s.round(round, func() {
			if round%roundsPerRestart == 0 {
				s.restart(restarted[round/roundsPerRestart%len(restarted)])
			}
		})
	}
	visitors.stop()
	visitors.check(t)
	s.requireFlat(began, min(*soakFor/3, windowMax))
	s.requireSameAfterRestore()
}

func startSoaked(t *testing.T) *soaked {
	s := &soaked{composed: newComposed(t)}
	ctx, cancel := context.WithTimeout(t.Context(), *soakFor+4*startWithin)
	t.Cleanup(cancel)
	s.ctx = ctx
	s.program = append(s.program, "--file", "docker-compose.yml", "--file", "deploy/test/compose/testdata/soak.yml")
	s.run("deploy/docker/build.sh", s.image)
	s.set("QUARTET_GATEWAYS", fmt.Sprint(gatewaysMax))
	s.set("QUARTET_ROOT_PASSWORD", rootPassword)
	s.set("QUARTET_AUTO_COMPACTION_RETENTION", historyRetention)
	s.set("COMPOSE_PROFILES", "backup")
	s.set("QUARTET_BACKUP_DIR", "backups") // the default directory would be the developer's
	s.shell(s.blocks("Enable TLS")[0])
	s.waitHealthy("backup")
	var err error
	s.tls, err = transport.TLSInfo{TrustedCAFile: filepath.Join(s.dir, "ca.crt")}.ClientConfig()
	s.must(err)
	s.root, err = s.login(ctx, "root", rootPassword)
	s.must(err)
	t.Cleanup(func() { _ = s.root.Close() })
	s.processes = s.findProcesses()
	return s
}

// login connects to the balancer.
func (s *soaked) login(ctx context.Context, user, password string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: []string{s.addr(balancerPort)}, TLS: s.tls, Username: user, Password: password, Logger: zap.NewNop(),
	})
}

// round deletes the keys of the previous workload, runs a new one and a fault, samples the processes, and checks the workload.
func (s *soaked) round(number int, fault func()) {
	ctx, cancel := context.WithTimeout(s.ctx, roundLasts+startWithin)
	defer cancel()
	var load *workload.Workload
	s.eventually("the workload's clients log in", func() bool {
		deleted, err := s.root.Delete(ctx, "robust/", clientv3.WithPrefix())
		if err == nil {
			load, err = workload.Start(ctx, workload.Config{
				Endpoints: []string{s.addr(balancerPort)}, TLS: s.tls, Username: "root", Password: rootPassword,
				Seed: rand.Uint64(), Number: number, After: deleted.Header.Revision, Pause: callPause,
			})
		}
		if err != nil {
			s.t.Logf("round %d: %v", number, err)
		}
		return err == nil
	})
	defer load.Close()
	defer time.AfterFunc(roundLasts, load.Stop).Stop() // the fault may take longer
	end := time.Now().Add(roundLasts)
	s.must(clock.Sleep(ctx, rand.N(sampleEvery)))
	fault()
	for time.Now().Before(end) {
		for _, p := range s.processes {
			s.must(p.sample(ctx))
		}
		s.must(clock.Sleep(ctx, min(sampleEvery, time.Until(end))))
	}
	load.Stop()
	var gateways []string
	for _, gateway := range s.containers("gatewayd") {
		gateways = append(gateways, strings.TrimSpace(s.docker("port", gateway, "2379")))
	}
	for _, finding := range load.Check(ctx, gateways, len(gateways), s.t.ArtifactDir()) {
		s.t.Errorf("round %d: %s", number, finding)
	}
	s.t.Logf("round %d: %v", number, load)
	s.writeSamples()
}

// restart stops or kills a process, starts it again, and waits until it serves its metrics.
func (s *soaked) restart(p *process) {
	how := []string{"stop", "kill"}[rand.N(2)]
	s.t.Logf("%s %s", how, p.name)
	s.docker(how, p.container)
	s.docker("start", p.container)
	s.locate(p)
	s.eventually(p.name+" serves its metrics", func() bool { return p.scrape(s.ctx, usage{}) == nil })
}

// requireSameAfterRestore restores the backup in place of the cluster, and compares the keys and the users.
func (s *soaked) requireSameAfterRestore() {
	users := s.users()
	// Users are restored from a base. A change of a role causes one.
	marker, err := s.root.Put(s.ctx, "compose", "before the last base")
	s.must(err)
	_, err = s.root.RoleAdd(s.ctx, "last")
	s.must(err)
	backup := s.processes[slices.IndexFunc(s.processes, func(p *process) bool { return p.name == "backup" })]
	s.eventually("the backup has a new base", func() bool {
		bases, err := filepath.Glob(backup.path("root/data/backups/*/bases/*.base"))
		s.must(err)
		return filepath.Base(slices.Max(bases)) > fmt.Sprintf("%019d", marker.Header.Revision)
	})
	s.put(s.root, "after the last base")
	before, err := s.root.Get(s.ctx, "", clientv3.WithPrefix())
	s.must(err)
	s.waitBackedUp(s.root, "/data/backups")
	s.compose("exec", "-T", "backup", "quartet", "backup", "verify", "--from=/data/backups")
	flags := fmt.Sprintf("--bump-revision 0 --to-revision %d --from", before.Header.Revision)
	s.run("sh", "-ec", s.adapt(strings.Replace(s.blocks("Restore")[0], "--from", flags, 1))) // shell would stop at an earlier finding
	after, err := s.root.Get(s.ctx, "", clientv3.WithPrefix(), clientv3.WithRev(before.Header.Revision))
	s.must(err)
	if fmt.Sprint(before.Kvs) != fmt.Sprint(after.Kvs) {
		s.t.Errorf("the %d restored keys differ from the cluster's %d", after.Count, before.Count)
	}
	restored := s.users()
	if !maps.Equal(users, restored) {
		s.t.Errorf("the restored users are %v, want %v", restored, users)
	}
	s.t.Logf("compared %d keys at revision %d, and %d users", before.Count, before.Header.Revision, len(users))
}

// users returns the roles of each user.
func (s *soaked) users() map[string]string {
	list, err := s.root.UserList(s.ctx)
	s.must(err)
	roles := make(map[string]string)
	for _, name := range list.Users {
		user, err := s.root.UserGet(s.ctx, name)
		s.must(err)
		roles[name] = fmt.Sprint(user.Roles)
	}
	return roles
}
