package compose

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestBuildContext checks that .dockerignore admits each file that the build needs, and otherwise only Go files.
func TestBuildContext(t *testing.T) {
	testcache.Disable()
	c := &composed{t: t, ctx: t.Context(), root: repository}
	patterns := strings.Split(c.read(".dockerignore"), "\n")
	listed := c.run("sh", "-ec", `. deploy/goenv.sh; GOOS=linux go list -deps -f "$0" ./deploy/cmd/quartet`,
		`{{range .GoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .EmbedFiles}}{{$.ImportPath}}/{{.}} {{end}}`)
	needed := []string{"go.work", "go.work.sum", "deploy/goenv.sh", "deploy/docker/layout.sh"}
	for word := range strings.FieldsSeq(listed + c.read("go.work")) {
		if file, ok := strings.CutPrefix(word, "github.com/quartet-kv/quartet/"); ok {
			needed = append(needed, file)
		} else if module, ok := strings.CutPrefix(word, "./"); ok {
			needed = append(needed, module+"/go.mod", module+"/go.sum")
		}
	}
	for _, file := range needed {
		if ignored(patterns, file) {
			t.Errorf(".dockerignore omits %s, which the build needs", file)
		}
	}
	tracked, _ := exec.CommandContext(c.ctx, "git", "-C", repository, "ls-files").Output() // a source archive has no such list
	for _, file := range append(strings.Fields(string(tracked)), ".env", "bin/etcdctl", "data/m1") {
		if !ignored(patterns, file) && filepath.Ext(file) != ".go" && !slices.Contains(needed, file) {
			t.Errorf(".dockerignore admits %s, so an edit of that file compiles the image again", file)
		}
	}
}

// ignored interprets the forms on which all builders agree: PATTERN, **/PATTERN and !PATH. The last match decides.
func ignored(patterns []string, file string) (result bool) {
	for _, pattern := range patterns {
		for path := file; path != "."; path = filepath.Dir(path) {
			matches, _ := filepath.Match(strings.Replace(pattern, "**", filepath.Dir(path), 1), path) // a comment may be malformed
			if matches || pattern == "!"+path {
				result = matches
			}
		}
	}
	return result
}

func TestUpNamesWhatIsMissing(t *testing.T) {
	testcache.Disable()
	for want, docker := range map[string]string{
		"Docker is not installed":  "",
		"Compose is not installed": "docker() { test $1 != compose; }; export -f docker",
		"daemon is unreachable":    "docker() { test $1 = compose; }; export -f docker",
	} {
		script := docker + "\n" + `ln -s "$(command -v dirname)" "$0" && PATH=$0 "$BASH" ../../docker/up.sh`
		out, err := exec.CommandContext(t.Context(), "bash", "-c", script, t.TempDir()).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("want a failure with %q, got %v: %s", want, err, out)
		}
	}
}

// editNoCode changes a clone in ways that cannot affect the program.
const editNoCode = `echo '# edited' | tee -a README.md stored/README.md docker-compose.yml ./.env
mkdir -p data stored/testdata; touch data/new stored/testdata/new`

// withoutBuildCache stands in for a Docker whose build cache was pruned.
const withoutBuildCache = `#!/bin/sh
[ "$1" != build ] || set -- "$@" --no-cache
exec "$DOCKER" "$@"
`

// TestMakeCompose repeats the command after each kind of change to the clone. It runs the profile single, which starts quickly.
func TestMakeCompose(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.copyClone()
	c.run("rm", "-r", "bin")
	c.set("QUARTET_AUTO_COMPACTION_RETENTION", "2s")
	if !strings.Contains(c.run("make", "compose", "ARGS=single"), "compose --profile '*' down") {
		t.Fatal("the output lacks the command that stops the cluster")
	}
	c.run("bin/etcdctl", "--endpoints="+c.addr(singlePort), "put", "/hello", "world")
	c.requireCompaction(singlePort)

	state := func() string { return c.allContainers() + c.run("ls", "-i", "bin") } // a link changes the inode
	before := state()
	c.shell(editNoCode)
	c.write(filepath.Join(c.root, "uncached/docker"), withoutBuildCache)
	c.run("sh", "-ec", `chmod +x uncached/docker; DOCKER=$(command -v docker) PATH=$PWD/uncached:$PATH make compose ARGS=single`)
	after := state()
	if after != before {
		t.Errorf("the containers and programs changed from\n%sto\n%s", before, after)
	}

	c.docker("tag", c.image, c.image+"-first") // for the clean-up
	c.write(filepath.Join(c.root, "deploy/cmd/quartet/edit.go"), `package main; func init() { println("new code") }`)
	c.run("make", "compose", "ARGS=single")
	if !strings.Contains(c.docker("logs", c.container("single")), "new code") {
		t.Error("the cluster does not run the edited program")
	}

	c.shell(`printf 'FROM quartet:latest\nLABEL quartet.built-as=another\n' | docker build --tag quartet:latest -`)
	own := c.imageID()
	c.run("make", "compose", "ARGS=certs")
	if c.imageID() != own {
		t.Error("the user's own image was replaced")
	}
}
