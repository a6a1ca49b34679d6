package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/harness"
)

// releaseCommit is release 0.1.0.
const releaseCommit = "d592a2e"

// repository is the root of the repository, relative to this package.
const repository = "../../.."

var binaries *harness.Binaries

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "compat-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	m.Run()
}

// presentProgram returns the program that is built from the working tree.
func presentProgram(t *testing.T) string {
	t.Helper()
	program, err := binaries.Of(context.Background(), harness.Compact) // all tests share the build
	must(t, err)
	return program
}

// buildCommit builds the program of a commit. It also returns the commit's source tree.
func buildCommit(t *testing.T, commit string) (program, source string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		t.Fatalf("commit %s is not in the Git history; in a shallow clone, run `git fetch --unshallow`: %v\n%s", commit, err, out)
	}
	source = t.TempDir()
	run(t, repository, "git", "archive", "--output", filepath.Join(source, "source.tar"), commit)
	run(t, source, "tar", "-xf", "source.tar")
	program = filepath.Join(t.TempDir(), "quartet")
	// With -trimpath, the build cache does not depend on the name of the temporary directory.
	run(t, source, "env", "GOWORK="+filepath.Join(source, "go.work"),
		"go", "build", "-trimpath", "-buildvcs=false", "-o", program, "./deploy/cmd/quartet")
	return program, source
}

// command prepares a command. Only the variables in env configure Quartet; those of the caller are
// removed.
func command(ctx context.Context, dir string, env []string, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = dir
	for _, variable := range cmd.Environ() {
		if !strings.HasPrefix(variable, "QUARTET_") && !strings.HasPrefix(variable, "ETCD_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Env = append(cmd.Env, env...)
	return cmd
}

// run runs a command that must succeed, and returns its standard output.
func run(t *testing.T, dir string, argv ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := command(t.Context(), dir, nil, argv...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(argv, " "), err, out, &stderr)
	}
	return string(out)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
