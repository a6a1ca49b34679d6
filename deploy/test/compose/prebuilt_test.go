package compose

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// builds has the first build of the working tree and of each release. The builds of the tests then link no program, and find
// the layers of their images in Docker's cache.
var builds struct {
	sync.Mutex
	tree   sync.Once
	clones map[release]string
	images []string // keep the layers in the cache
}

func TestMain(m *testing.M) {
	builds.clones = make(map[release]string)
	// Compose 1.29 otherwise imports all of setuptools, which takes a third of each call.
	_ = os.Setenv("SETUPTOOLS_USE_DISTUTILS", "stdlib") // the name is valid
	m.Run()
	for _, image := range builds.images {
		_ = exec.Command("docker", "rmi", image).Run() // its build may have failed
	}
	for _, clone := range builds.clones {
		_ = os.RemoveAll(clone)
	}
}

// buildTree builds the programs and an image in the repository, unless another test has done so.
func (c *composed) buildTree() {
	builds.Lock()
	defer builds.Unlock()
	builds.tree.Do(func() { c.buildAndKeep(repository, treeVersion) })
}

// buildRelease returns a clone of a release with its programs. All tests share the clone, so they must not change it.
func (c *composed) buildRelease(r release) string {
	builds.Lock()
	defer builds.Unlock()
	if builds.clones[r] == "" {
		clone, err := os.MkdirTemp("", "quartet-"+r.version)
		c.must(err)
		builds.clones[r] = clone
		c.run("bash", "-eo", "pipefail", "-c", `git archive "$0" | tar -x -C "$1"`, r.commit, clone)
		c.buildAndKeep(clone, r.version)
	}
	return builds.clones[r]
}

// treeVersion stands for the version of the working tree.
const treeVersion = "tree"

// keptImage returns the name of the image that buildAndKeep makes of a version.
func keptImage(version string) string { return fmt.Sprintf("quartet-test:%d-%s", os.Getpid(), version) }

func (c *composed) buildAndKeep(clone, version string) {
	image := keptImage(version)
	builds.images = append(builds.images, image)
	script, err := filepath.Abs(filepath.Join(clone, "deploy/docker/build.sh"))
	c.must(err)
	c.run(script, image)
}
