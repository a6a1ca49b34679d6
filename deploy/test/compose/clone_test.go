package compose

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// copyClone moves the project into a copy of the working tree and its programs. The copy's .env has all settings.
func (c *composed) copyClone() {
	c.run("sh", "-ec", `{ git ls-files --cached --others --exclude-standard; ls bin/quartet bin/etcdctl; } |
		tar -c --ignore-failed-read -T - | tar -x -C "$0"`, c.dir)
	c.root = c.dir
	// The files of a backup belong to the containers' user.
	c.t.Cleanup(func() {
		_ = exec.Command("sh", "-c", sudo()+`chown -R "$0" "$1"`, fmt.Sprint(os.Getuid()), c.dir).Run()
	})
	c.set("QUARTET_ENV_FILE", "")
}

// newClone returns a project as a user has it: the clone has no .env, and its directory gives the project's name.
// The environment has the image and the ports.
func newClone(t *testing.T) *composed {
	c := newComposed(t)
	c.env = append(c.env, strings.Fields(c.run("grep", "-E", "_(PORT|IMAGE)", filepath.Join(c.dir, ".env")))...)
	c.env = append(c.env, patientLogin, "ETCDCTL_ENDPOINTS="+c.addr(balancerPort))
	c.program = c.program[:slices.Index(c.program, "--project-name")]
	c.dir = filepath.Join(c.dir, c.name)
	c.must(os.Mkdir(c.dir, 0o755))
	c.copyClone()
	c.run("rm", ".env")
	return c
}

// renameProject makes a page's project and image unique, and deletes the project after the test.
func (c *composed) renameProject(project, image string) *strings.Replacer {
	c.t.Cleanup(func() {
		c.ctx = context.Background() // the test's has ended
		c.compose("--project-name", c.name+project, "--profile", "*", "down", "--volumes", "--remove-orphans", "--timeout", "0")
	})
	return strings.NewReplacer(image, c.image+project, project, c.name+project)
}

func (c *composed) imageID() string {
	return strings.TrimSpace(c.docker("images", "--quiet", c.image))
}

// sudo returns the prefix of a command that needs root.
func sudo() string {
	if os.Getuid() == 0 {
		return ""
	}
	return "sudo "
}

// write creates a file and its directory.
func (c *composed) write(path, text string) {
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = os.WriteFile(path, []byte(text), 0o600)
	}
	c.must(err)
}
