package harness

import (
	"fmt"
	"slices"
	"strings"
)

// Kind names a composition of Quartet or a version of etcd.
type Kind string

// The kinds of cluster that Start knows.
const (
	Up      Kind = "up"
	Compact Kind = "compact"
	Split   Kind = "split"
	Etcd37  Kind = "etcd37"
	Etcd34  Kind = "etcd34"
	// Etcd35 and Etcd36 serve the tests of migrations and snapshots. Kinds does not list them.
	Etcd35 Kind = "etcd35"
	Etcd36 Kind = "etcd36"
	// Running is a cluster that something else has started, and ends.
	Running Kind = "running"
	// Compose is the cluster of docker-compose.yml, and Etcd37Docker is three containers of etcd 3.7. The benchmarks
	// start these containers, and pass them to Start as a Running cluster.
	Compose      Kind = "compose"
	Etcd37Docker Kind = "etcd37-docker"
)

// Kinds lists the targets of the acceptance suite and the benchmarks, Quartet's first.
func Kinds() []Kind { return []Kind{Up, Compact, Split, Etcd37, Etcd34} }

// Quartet reports whether k is a composition of Quartet rather than an etcd.
func (k Kind) Quartet() bool {
	return k == Up || k == Compact || k == Split || k == Running || k == Compose
}

// ParseKinds reads a comma-separated list of kinds.
func ParseKinds(list string) ([]Kind, error) {
	var kinds []Kind
	for name := range strings.SplitSeq(list, ",") {
		k := Kind(strings.TrimSpace(name))
		if k == "" {
			continue
		}
		if !slices.Contains(Kinds(), k) {
			return nil, fmt.Errorf("unknown cluster kind %q; use one of %v", k, Kinds())
		}
		kinds = append(kinds, k)
	}
	return kinds, nil
}
