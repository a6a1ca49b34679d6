package release

import (
	"context"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const repository = "github.com/quartet-kv/quartet"

func TestInstallFromClone(t *testing.T) {
	tier.Install.Require(t)
	checkout, bin := clone(t), t.TempDir()
	// A checkout must not need the pinned commit, which does not exist here.
	run(t, "sed", "-i", "/quartet-kv/s/ v0.0.0-.*/ v0.0.0-20260101000000-0123456789ab/", checkout+"/deploy/cmd/quartet/go.mod")
	run(t, "env", "--chdir", checkout, "GOBIN="+bin, "GOPROXY=off", "go", "install", "./deploy/cmd/quartet")
	servesPutAndGet(t, bin+"/quartet")
}

func TestCommittedPinResolves(t *testing.T) {
	tier.Install.Require(t)
	u := newUser(t, clone(t))
	u.shell(t, t.TempDir(), "go install -n "+repository+"/deploy/cmd/quartet@latest")
}

func TestInstallWithoutTags(t *testing.T) {
	tier.Install.Require(t)
	checkout := clone(t)
	pinned := run(t, "git", "-C", checkout, "rev-parse", "HEAD")[:12]
	run(t, "env", "GOPROXY=off", "TZ=Asia/Tokyo", checkout+"/deploy/release/pin.sh")
	// The pin becomes stale, and the newest commit does not compile.
	run(t, "sed", "-i", "$a broken", checkout+"/deploy/cli/main.go", checkout+"/services/lib/version/version.go")
	run(t, "git", "-C", checkout, "commit", "--quiet", "--all", "--message", "change")
	u := newUser(t, checkout)

	t.Run("program", func(t *testing.T) {
		program := u.install(t)
		// The program has the pinned commit, and the same other modules as a build in the checkout.
		linked := run(t, "go", "version", "-m", program)
		contains(t, linked, "-"+pinned+"\th1:")
		const others = "{{with .Module}}{{if not .Main}}{{.Path}}\t{{.Version}}\t{{end}}{{end}}"
		for module := range strings.Lines(run(t, "go", "list", "-C", checkout, "-deps", "-f", others, "./deploy/cmd/quartet")) {
			contains(t, linked, strings.TrimSuffix(module, "\n"))
		}
		servesPutAndGet(t, program)
	})
	t.Run("embedded", func(t *testing.T) {
		u.shell(t, outsideModule(t, checkout+"/deploy/embedded/example_test.go"), u.get+"go test -vet=off . && go list -m all")
	})
	t.Run("engine", func(t *testing.T) {
		example := checkout + "/deploy/examples/bbolt/"
		dir := outsideModule(t, example+"cmd", example+"engine.go", example+"engine_test.go", example+"open.go")
		u.shell(t, dir, u.get+"go build ./cmd/quartet")
		servesPutAndGet(t, dir+"/quartet", "--engine", "bbolt")
	})
}

// user runs commands as somebody who has only the URL of a clone.
type user struct {
	env []string
	// exports and get are the two halves of the commands in embedding.md.
	exports, get string
}

// newUser returns a user with an empty module cache. Go takes the other modules from the real cache where possible,
// but does not write to it. The checksum database is off, so that the cached modules need no network.
func newUser(t *testing.T, checkout string) user {
	commands := regexp.MustCompile("(?s)```sh\n(export .*?)(go get .*?)```").FindSubmatch(read(t, "../../docs/embedding.md"))
	if commands == nil {
		t.Fatal("embedding.md has no commands that get Quartet")
	}
	goEnv := func(name string) string { return strings.TrimSpace(run(t, "go", "env", name)) }
	return user{exports: string(commands[1]), get: string(commands[2]), env: []string{
		"URL=file://" + checkout, "GOMODCACHE=" + t.TempDir(), "GOFLAGS=-trimpath -modcacherw " + goEnv("GOFLAGS"), "GOSUMDB=off",
		"GOPROXY=file://" + goEnv("GOMODCACHE") + "/cache/download," + goEnv("GOPROXY"),
	}}
}

// shell runs a script in dir, and fails the test at the first command that fails.
func (u user) shell(t *testing.T, dir, script string) {
	t.Helper()
	run(t, append(append([]string{"env", "--chdir", dir}, u.env...), "sh", "-ec", u.exports+script)...)
}

func (u user) install(t *testing.T) (program string) {
	t.Helper()
	bin := t.TempDir()
	u.shell(t, bin, "GOBIN=$PWD go install "+repository+"/deploy/cmd/quartet@latest")
	return bin + "/quartet"
}

// outsideModule returns a new module with copies of the files. It has the name that the example engine imports.
func outsideModule(t *testing.T, files ...string) (dir string) {
	dir = t.TempDir()
	run(t, append([]string{"cp", "--recursive", "--target-directory", dir}, files...)...)
	run(t, "go", "-C", dir, "mod", "init", "example.com/quartet-bbolt")
	return dir
}

// servesPutAndGet runs "quartet up" with the flags, writes a key and reads it.
func servesPutAndGet(t *testing.T, program string, flags ...string) {
	port, err := ports.Free(3)
	must(t, err)
	stop := start(t, nil, append([]string{program, "up", "--client-addr", ports.Loopback(port)}, flags...)...)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{ports.Loopback(port)}, Logger: zap.NewNop()})
	must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for { // the client retries a read until the cluster serves, but only a limited number of times
		if _, err = client.Get(ctx, "greeting"); err == nil || ctx.Err() != nil {
			break
		}
	}
	must(t, err)
	_, err = client.Put(ctx, "greeting", "hello")
	must(t, err)
	got, err := client.Get(ctx, "greeting")
	must(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "hello" {
		t.Errorf("got %v, want hello", got.Kvs)
	}
	must(t, stop())
}
