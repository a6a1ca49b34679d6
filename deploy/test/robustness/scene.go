package robustness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/workload"
)

const members = 3

// scene is a cluster and what it runs on. Without machines of their own all processes
// are on the loopback, and share a disk that does nothing wrong.
type scene struct {
	*harness.Cluster
	network *machines.Network
	hosts   map[string]*machines.Host // m1 m2 m3, and in split g1 g2 g3 nats
	disks   []*machines.Disk          // of m1 m2 m3
	engines map[string]string         // by the name of the store's daemon in a split cluster
	// selfHeal is true if faults may damage files.
	selfHeal bool
	load     *workload.Workload
}

// start starts a cluster in dir, on machines of its own if asked for.
func start(ctx context.Context, o harness.Options, own bool) (*scene, error) {
	s := &scene{engines: make(map[string]string), selfHeal: o.SelfHeal}
	for n := range members {
		s.engines[fmt.Sprint("stored-", n+1)] = o.EngineOf(n)
	}
	if own {
		if err := s.makeMachines(o); err != nil {
			return nil, errors.Join(err, s.close())
		}
		o.Place = func(process string) harness.Place {
			h := s.hosts[hostOf(process)]
			return harness.Place{Host: h.Addr.String(), Command: h.Command()}
		}
	}
	var err error
	if s.Cluster, err = harness.Start(ctx, o); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *scene) makeMachines(o harness.Options) (err error) {
	if s.network, err = machines.NewNetwork(netip.MustParseAddr("10.0.0.1")); err != nil {
		return err
	}
	names := []string{"m1", "m2", "m3"}
	data := filepath.Join(o.Dir, "data")
	if o.Kind == harness.Split {
		names = append(names, "g1", "g2", "g3", "nats")
		data = filepath.Join(data, "quartet")
	}
	s.hosts = make(map[string]*machines.Host)
	for i, name := range names {
		if s.hosts[name], err = s.network.Add(netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 1)})); err != nil {
			return err
		}
	}
	for _, name := range names[:members] {
		d, err := machines.Mount(filepath.Join(data, name), filepath.Join(o.Dir, "disks", name))
		if err != nil {
			return err
		}
		s.disks = append(s.disks, d)
	}
	return nil
}

// hostOf is where a process runs: a gateway and NATS for themselves, what else split
// has with its member.
func hostOf(process string) string {
	kind, number, split := strings.Cut(process, "-")
	switch {
	case !split:
		return process
	case kind == "gatewayd":
		return "g" + number
	default:
		return "m" + number
	}
}

// on are the processes of a host, by name.
func (s *scene) on(host string) (names []string) {
	for _, p := range s.Processes() {
		if hostOf(p.Name) == host {
			names = append(names, p.Name)
		}
	}
	return names
}

// keepers are the processes of a member that have something on its disk, first what has
// the log.
func (s *scene) keepers(member string) []string {
	return slices.DeleteFunc(s.on(member), func(name string) bool { return strings.HasPrefix(name, "leased") })
}

// hostNames are in the same order each time, for the seed's sake.
func (s *scene) hostNames() []string { return slices.Sorted(maps.Keys(s.hosts)) }

func (s *scene) close() error {
	var errs []error
	if s.Cluster != nil {
		errs = append(errs, s.Cluster.Close())
	}
	for _, d := range s.disks {
		errs = append(errs, d.Unmount())
	}
	if s.network != nil {
		errs = append(errs, s.network.Close())
	}
	return errors.Join(errs...)
}

// until asks again and again whether something is so.
func until(ctx context.Context, what string, is func() bool) error {
	for !is() {
		if err := pause(ctx); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
	return nil
}
