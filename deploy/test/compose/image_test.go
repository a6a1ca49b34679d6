package compose

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// The commands that the etcd module of Testcontainers for Go passes to the image's entry point. WithNodes selects the second.
const (
	testcontainersSingle = "etcd --name=default --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://0.0.0.0:2379"
	testcontainersNode   = "etcd --name=NODE --initial-advertise-peer-urls=http://NODE:2380 --advertise-client-urls=http://NODE:2379 " +
		"--listen-peer-urls=http://0.0.0.0:2380 --listen-client-urls=http://0.0.0.0:2379 --initial-cluster-state=new " +
		"--initial-cluster=a=http://a:2380,b=http://b:2380,c=http://c:2380 --initial-cluster-token=token"
)

// TestDockerRun runs the default image without Compose.
func TestDockerRun(t *testing.T) {
	tier.Compose.Require(t)
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	project := composed{t: t, ctx: t.Context(), root: repository, name: fmt.Sprint("quartet", port), first: port}
	project.image = "quartet-test:" + project.name
	project.run("deploy/docker/build.sh", project.image)
	project.removeLater("rmi", project.image)
	test := func(name string, run func(c *composed)) {
		t.Run(name, func(t *testing.T) {
			c := project
			ctx, cancel := context.WithTimeout(t.Context(), startWithin)
			defer cancel()
			c.t, c.ctx = t, ctx
			run(&c)
		})
	}

	test("the block of the guide", func(c *composed) {
		block := fenced.FindStringSubmatch(c.read("docs/embedding.md"))[1]
		_, block, _ = strings.Cut(block, "\n") // the image has been built
		c.removeLater("rm", "--force", c.name)
		c.run("sh", "-ec", strings.NewReplacer("quartet:latest", c.image, "test-etcd", c.name, "127.0.0.1:2379", c.addr(0)).Replace(block))
		if c.t.Failed() {
			return
		}
		cl := c.client(c.addr(0))
		c.must(cl.Sync(c.ctx))
		c.put(cl, "through the advertised URL")
	})
	for name, command := range map[string]string{
		"no command":                      "",
		"Testcontainers":                  testcontainersSingle,
		"Testcontainers with WithDataDir": testcontainersSingle + " --data-dir=/data.etcd",
	} {
		test(name, func(c *composed) { c.etcdctl(c.startContainer("--network=none", command), "put", "a", "b") })
	}
	test("another user with a tmpfs", func(c *composed) {
		c.etcdctl(c.startContainer("--network=none --read-only --user=1234 --tmpfs=/data:uid=1234", "etcd"), "put", "a", "b")
	})
	test("Testcontainers with WithNodes", func(c *composed) {
		c.docker("network", "create", "--internal", c.name)
		c.removeLater("network", "rm", c.name)
		var last string
		for _, node := range []string{"a", "b", "c"} {
			last = c.startContainer("--network="+c.name+" --network-alias="+node, strings.ReplaceAll(testcontainersNode, "NODE", node))
		}
		c.etcdctl(last, "put", "a", "b")
	})

	// Each case writes a key into a volume at /data, and must find it with the volume at another path, or with other flags.
	for name, k := range map[string]struct{ first, mount, second string }{
		"the default directory is in /data": {"etcd", "/data", "etcd --data-dir=/data/default.etcd"},
		"a relative path starts at /":       {"etcd --data-dir=/data", "/data", "etcd --data-dir=data"},
		"a volume at /default.etcd is used": {"etcd --data-dir=/data", "/default.etcd", "etcd"},
	} {
		test(name, func(c *composed) {
			c.removeLater("volume", "rm", c.name)
			options := "--network=none --read-only --volume=" + c.name + ":"
			first := c.startContainer(options+"/data", k.first)
			c.etcdctl(first, "put", "key", "kept")
			c.docker("stop", first)
			if got := c.etcdctl(c.startContainer(options+k.mount, k.second), "get", "key"); !strings.Contains(got, "kept") {
				c.t.Errorf("the second container has %q", got)
			}
		})
	}
	test("a writable working directory is used", func(c *composed) {
		container := c.startContainer("--network=none --workdir=/certs", "etcd")
		c.etcdctl(container, "put", "a", "b")
		c.docker("cp", container+":/certs/default.etcd/consensus", c.t.TempDir())
	})
	for want, options := range map[string]string{
		"cannot write to /data: read-only file system": "--read-only IMAGE",
		"user 65532 cannot write to /: permission":     "IMAGE etcd --data-dir=/other", // so it cannot replace /quartet either
	} {
		test(options, func(c *composed) {
			c.removeLater("rm", "--force", c.name)
			args := strings.Fields("run --network=none --name=" + c.name + " " + strings.Replace(options, "IMAGE", c.image, 1))
			out, err := exec.CommandContext(c.ctx, "docker", args...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), want) {
				c.t.Errorf("want a failure with %q, got %v: %s", want, err, out)
			}
		})
	}
}

// removeLater runs a docker command after the test.
func (c *composed) removeLater(args ...string) {
	c.t.Cleanup(func() { _ = exec.Command("docker", args...).Run() }) // a failed test may not have created the object
}

// startContainer starts the image with the options of "docker run" and a command, and returns the container's ID.
func (c *composed) startContainer(options, command string) string {
	c.t.Helper()
	id := strings.TrimSpace(c.docker(strings.Fields("run --detach " + options + " " + c.image + " " + command)...))
	c.t.Cleanup(func() {
		if c.t.Failed() {
			log, _ := exec.Command("docker", "logs", "--tail=15", id).CombinedOutput()
			c.t.Logf("%s", log)
		}
		_ = exec.Command("docker", "rm", "--force", id).Run()
	})
	return id
}

// etcdctl waits until the member in a container is healthy, and then runs etcdctl there.
func (c *composed) etcdctl(container string, args ...string) string {
	c.t.Helper()
	c.docker("exec", container, "quartet", "status", "--wait", writeWithin.String())
	return c.docker(slices.Concat([]string{"exec", container, "etcdctl", "--command-timeout=1m"}, args)...)
}
