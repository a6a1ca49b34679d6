package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/services/lib/invariant"
)

// ErrUnavailable is returned by Binaries.Of when the program for a kind cannot
// be had on this machine; a test skips on it (and fails in CI).
var ErrUnavailable = errors.New("program not available")

// Instrumented says that Quartet is built with the race detector or with the
// costly checks, since the caller is: no time limit of its promises applies.
const Instrumented = raceEnabled || invariant.On

// Variables of the environment that name programs.
const (
	quartetVariable = "QUARTET_BINARY"
	oracleVariable  = "ORACLE_BINARY"
)

const (
	quartetPackage = "github.com/quartet-kv/quartet/deploy/internal/quartet"
	deployModule   = "github.com/quartet-kv/quartet/deploy"
)

// copyProgram makes "go run -exec" copy the program to its first argument.
const copyProgram = `sh -c 'cp "$0" "$1"'`

// Binaries finds or builds the program of each kind, each at most once.
// It is safe for concurrent use.
type Binaries struct {
	// Quartet, Oracle: a program to use instead of building one.
	Quartet, Oracle string
	// Fetch lets builds of etcd's own code download its modules. Without it what is
	// not in the module cache is unavailable.
	Fetch bool
	// Variables to set in Quartet, as -X of Go's linker takes them.
	Variables []string
	// Overlay to build Quartet with: a file as Go's -overlay takes it.
	Overlay string
	// Static builds the programs without cgo, so that they run in an image without a C library.
	Static bool

	dir string
	mu  struct {
		sync.Mutex
		built map[string]built
	}
}

type built struct {
	path string
	err  error
}

// NewBinaries returns Binaries that build into dir. QUARTET_BINARY and
// ORACLE_BINARY in the environment name programs to use instead.
func NewBinaries(dir string) *Binaries {
	b := &Binaries{dir: dir, Quartet: os.Getenv(quartetVariable), Oracle: os.Getenv(oracleVariable)}
	b.mu.built = map[string]built{}
	return b
}

// Environment lets NewBinaries in another process find the programs for kinds, which it
// builds if need be.
func (b *Binaries) Environment(ctx context.Context, kinds []Kind) ([]string, error) {
	var env []string
	for _, k := range kinds {
		path, err := b.Of(ctx, k)
		if err != nil {
			return nil, err
		}
		switch {
		case k.Quartet():
			env = append(env, quartetVariable+"="+path)
		case k == Etcd37:
			env = append(env, oracleVariable+"="+path)
		}
	}
	return env, nil
}

// Of returns the program that serves kind k. Its error wraps ErrUnavailable
// when the machine lacks it or it does not build.
func (b *Binaries) Of(ctx context.Context, k Kind) (string, error) {
	name := "quartet"
	if !k.Quartet() {
		name = string(k)
	}
	return b.once(ctx, name, func() (string, error) { return b.find(ctx, k) })
}

// Client34 returns a program that calls through etcd 3.4's client package. Its error
// is as that of Of.
func (b *Binaries) Client34(ctx context.Context) (string, error) {
	return b.once(ctx, "client34", func() (string, error) { return b.buildApart(ctx, "client34") })
}

// once returns the result of the first find for a name. Go cannot see that a test depends on the program, so the
// result of a calling test is not cached.
func (b *Binaries) once(ctx context.Context, name string, find func() (string, error)) (string, error) {
	testcache.Disable()
	b.mu.Lock()
	defer b.mu.Unlock()
	if done, ok := b.mu.built[name]; ok {
		return done.path, done.err
	}
	path, err := find()
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %s: %w", ErrUnavailable, name, err)
	}
	b.mu.built[name] = built{path, err}
	return path, err
}

func (b *Binaries) find(ctx context.Context, k Kind) (string, error) {
	switch {
	case k.Quartet() && b.Quartet != "":
		return b.Quartet, nil
	case k.Quartet():
		return b.buildQuartet(ctx)
	case k == Etcd37 && b.Oracle != "":
		return b.Oracle, nil
	case k == Etcd35 || k == Etcd36 || k == Etcd37:
		return b.buildApart(ctx, string(k))
	default:
		return exec.LookPath("etcd")
	}
}

// buildQuartet builds the program. If the caller has the race detector or the invariant checks, so has the program.
//
// "go run" keeps the linked program in Go's build cache, which "go build" does not, so all
// test packages share one link. The -exec command copies the program instead of running it.
func (b *Binaries) buildQuartet(ctx context.Context) (string, error) {
	out := filepath.Join(b.dir, "quartet")
	args := []string{"run", "-exec", copyProgram}
	if raceEnabled {
		args = append(args, "-race")
	}
	tags := inheritedTags()
	if invariant.On {
		tags = append(tags, "invariants")
	}
	if len(tags) > 0 {
		args = append(args, "-tags", strings.Join(tags, ","))
	}
	if b.Overlay != "" {
		args = append(args, "-overlay", b.Overlay)
	}
	if len(b.Variables) > 0 {
		args = append(args, "-ldflags=-X "+strings.Join(b.Variables, " -X "))
	}
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return "", err
	}
	return out, run(ctx, "", b.buildEnv(), "go", append(args, quartetPackage, out)...)
}

// buildEnv returns the variables that every build adds to the environment.
func (b *Binaries) buildEnv() []string {
	if b.Static {
		return []string{"CGO_ENABLED=0"}
	}
	return nil
}

// inheritedTags returns the build tags in GOFLAGS, which a -tags on the command line would replace.
func inheritedTags() (tags []string) {
	for flag := range strings.FieldsSeq(os.Getenv("GOFLAGS")) {
		if list, ok := strings.CutPrefix(flag, "-tags="); ok {
			tags = strings.Split(list, ",")
		}
	}
	return tags
}

// buildApart builds a module below deploy that is outside the workspace: etcd, or its
// client, with the dependencies it was released with.
func (b *Binaries) buildApart(ctx context.Context, module string) (string, error) {
	list := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", deployModule)
	root, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("find module %s: %w", deployModule, err)
	}
	env := append(b.buildEnv(), "GOWORK=off")
	if !b.Fetch {
		env = append(env, "GOPROXY=off")
	}
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return "", err
	}
	out := filepath.Join(b.dir, module)
	dir := filepath.Join(strings.TrimSpace(string(root)), "test", module)
	return out, run(ctx, dir, env, "go", "run", "-exec", copyProgram, ".", out)
}

func run(ctx context.Context, dir string, env []string, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, lastLines(string(out), 20))
	}
	return nil
}
