package backup

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

func TestMain(m *testing.M) {
	// The compressor creates a channel at its first use, which must not belong to a synctest bubble.
	compressor.EncodeAll([]byte{0}, nil)
	os.Exit(m.Run())
}

// fixture is a fake source and a target in memory. Its time is simulated.
type fixture struct {
	*testing.T
	source     *fakeSource
	target     *memoryTarget
	config     Config
	identities Identities
	writer     *Writer
	registry   *prometheus.Registry
}

func simulate(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		test(&fixture{
			T: t, source: newFakeSource(), target: &memoryTarget{files: map[string][]byte{}},
			config: Config{FlushInterval: time.Second, TempDir: t.TempDir()},
		})
	})
}

// start runs a writer. The returned function stops the writer and returns its error.
func (f *fixture) start() func() error {
	f.registry = prometheus.NewRegistry()
	w := NewWriter(f.config, f.source, f.target, slog.New(slog.NewTextHandler(f.Output(), nil)), f.registry)
	f.writer = w
	ctx, cancel := context.WithCancel(f.Context())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	stop := sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	f.Cleanup(func() { _ = stop() })
	time.Sleep(time.Second)
	return stop
}

// load writes n revisions, four in a second.
func (f *fixture) load(n int) {
	for range n {
		f.source.write()
		time.Sleep(250 * time.Millisecond)
	}
}

// record runs a writer during n revisions.
func (f *fixture) record(n int) {
	f.Helper()
	stop := f.start()
	f.load(n)
	f.must(stop())
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) wantError(err error, parts ...string) {
	f.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			f.Fatalf("got error %v, want one with %q", err, part)
		}
	}
}

func (f *fixture) metric(name string) float64 {
	families, err := f.registry.Gather()
	f.must(err)
	for _, family := range families {
		if family.GetName() == "quartet_backup_"+name {
			return family.Metric[0].GetGauge().GetValue() + family.Metric[0].GetCounter().GetValue()
		}
	}
	f.Fatalf("no metric %s", name)
	return 0
}

func (f *fixture) restore(target objects.Store, point Point) (*state, Restored, error) {
	plan, err := NewPlan(f.Context(), target, point)
	if err != nil {
		return nil, Restored{}, err
	}
	plan.Identities = f.identities
	st, path := &state{}, filepath.Join(f.config.TempDir, "restored")
	defer os.Remove(path)
	result, err := plan.Restore(f.Context(), path, func() (Importer, error) {
		data, err := os.ReadFile(path)
		f.must(err)
		return st, json.Unmarshal(data, st)
	}, nil)
	if err != nil {
		return st, result, err
	}
	err = plan.RestoreAuth(f.Context(), &result, path, func(path string) error {
		data, err := os.ReadFile(path)
		f.must(err)
		var other state
		err = json.Unmarshal(data, &other)
		st.Auth = other.Auth
		return err
	}, nil)
	return st, result, err
}

// wantRestore fails unless the point restores the source's keys at the revision.
func (f *fixture) wantRestore(target objects.Store, point Point, revision int64) (*state, Restored) {
	f.Helper()
	got, result, err := f.restore(target, point)
	f.must(err)
	if want := f.source.at(revision); got.Rev != revision || result.Revision != revision || !maps.Equal(got.Keys, want.Keys) {
		f.Fatalf("%s: restored %v, want %v", point, got, want)
	}
	return got, result
}

// wantIntact fails unless the target has no problem, and returns its ranges.
func (f *fixture) wantIntact(target objects.Store) []Range {
	f.Helper()
	v, err := Verify(f.Context(), target, f.identities, nil)
	f.must(err)
	ranges, problems, err := List(f.Context(), target)
	f.must(err)
	if len(v.Problems)+len(problems) > 0 {
		f.Fatalf("verify found %v, and list found %v", v.Problems, problems)
	}
	return ranges
}

// wantComplete fails unless the target is one intact range that ends at the source's revision.
func (f *fixture) wantComplete() Range {
	f.Helper()
	ranges := f.wantIntact(f.target)
	if len(ranges) != 1 {
		f.Fatalf("got ranges %+v, want one", ranges)
	}
	f.wantRestore(f.target, Point{}, f.source.revision())
	return ranges[0]
}
