package compose

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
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
	project := buildImage(t, "quartet")
	test := project.subtest

	test("the block of the guide", func(c *composed) {
		c.runGuide("test-etcd")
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

// buildImage builds a target of the Dockerfile, and returns a project that has only that image and two ports.
func buildImage(t *testing.T, target string) composed {
	t.Helper()
	tier.Compose.Require(t)
	port, err := ports.Free(2)
	if err != nil {
		t.Fatal(err)
	}
	c := composed{t: t, ctx: t.Context(), root: repository, name: fmt.Sprint("quartet", port), first: port}
	c.image = "quartet-test:" + c.name
	c.buildTree()
	c.run("deploy/docker/build.sh", c.image, target)
	c.removeLater("rmi", c.image)
	return c
}

// subtest runs a test with a copy of the project.
func (c *composed) subtest(name string, run func(c *composed)) {
	c.t.Run(name, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), startWithin)
		defer cancel()
		project := *c
		project.t = t
		project.ctx = ctx
		run(&project)
	})
}

// runGuide runs the block of the guide for tests that has the given text, without its command that builds the image.
func (c *composed) runGuide(text string) {
	c.t.Helper()
	blocks := fenced.FindAllStringSubmatch(c.read("docs/embedding.md"), -1)
	i := slices.IndexFunc(blocks, func(m []string) bool { return strings.Contains(m[1], text) })
	if i < 0 {
		c.t.Fatalf("no block has %q", text)
	}
	c.removeLater("rm", "--force", c.name)
	c.run("sh", "-ec", strings.NewReplacer("docker build", ":", "quartet:latest", c.image, "test-etcd", c.name, "test-cluster", c.name,
		"127.0.0.1:2379", c.addr(0), "127.0.0.1:2378", c.addr(1)).Replace(blocks[i][1]))
	if c.t.Failed() {
		c.t.FailNow()
	}
}

func TestDockerRunUp(t *testing.T) {
	project := buildImage(t, "quartet")
	project.subtest("the block of the guide", func(c *composed) {
		c.runGuide("quartet:latest up")
		c.put(c.client(c.addr(0)), "through the published port")
		c.docker("cp", c.name+":/data/quartet-data/cluster", c.t.TempDir())
		if page := c.run("curl", "--silent", "--fail", "--noproxy", "*", c.addr(1)); !strings.Contains(page, "Quartet") {
			c.t.Errorf("the console's port serves %q", page)
		}
	})
	for command, want := range map[string]string{
		"--network=host IMAGE up":                              "client-addr: 127.0.0.1:2379",
		"--env=KUBERNETES_SERVICE_HOST=127.0.0.1 IMAGE up":     "client-addr: 127.0.0.1:2379",
		"IMAGE up --client-addr=127.0.0.1:2379":                "client-addr: 127.0.0.1:2379",
		"--env=QUARTET_UP_CLIENT_ADDR=127.0.0.1:2379 IMAGE up": "client-addr: 127.0.0.1:2379",
		"IMAGE up --data-dir=relative":                         "data-dir: relative",
		"--workdir=/certs IMAGE up":                            "data-dir: ./quartet-data",
		"--user=root:root IMAGE up":                            "data-dir: ./quartet-data",
	} {
		out := project.docker(strings.Fields("run --rm " + strings.Replace(command, "IMAGE", project.image, 1) + " --print-config")...)
		if !strings.Contains(out, want) {
			t.Errorf("%s lacks %q:\n%s", command, want, out)
		}
	}
}

// TestOptionsOfEtcdImages runs the target "etcd" with the ordinary options of files for etcd's and Bitnami's images.
func TestOptionsOfEtcdImages(t *testing.T) {
	const bitnami = "--env=ALLOW_NONE_AUTHENTICATION=yes "
	const etcd = "etcd --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://127.0.0.1:2379"
	project := buildImage(t, "etcd")
	file := filepath.Join(t.TempDir(), "etcd.yaml")
	project.write(file, "name: own\nlisten-client-urls: http://0.0.0.0:2379\nadvertise-client-urls: http://127.0.0.1:2379\n")
	for name, k := range map[string]struct{ options, command, dataDir string }{
		"root":                    {"--user=root --init", etcd, "/var/lib/etcd/default.etcd"},
		"no capabilities":         {"--user=root:root --cap-drop=ALL --volume=/data", etcd + " --data-dir=/data", "/data"},
		"nobody":                  {"--user=nobody:nogroup --read-only --volume=/var/lib/etcd", etcd, "/var/lib/etcd/default.etcd"},
		"Bitnami's variable":      {bitnami, "", "/var/lib/etcd/default.etcd"},
		"Bitnami's user":          {bitnami + "--user=1001 --volume=/bitnami/etcd", "", "/bitnami/etcd/data"},
		"Bitnami's volume alone":  {"--user=1001:1001 --volume=/bitnami", etcd, "/bitnami/etcd/data"},
		"Bitnami's program":       {bitnami + "--entrypoint=/opt/bitnami/etcd/bin/etcd --workdir=/srv", "", "/srv/default.etcd"},
		"Bitnami's configuration": {bitnami + "--volume=" + file + ":/opt/bitnami/etcd/conf/etcd.yaml", "", "/var/lib/etcd/own.etcd"},
	} {
		project.subtest(name, func(c *composed) {
			container := c.startContainer("--publish="+c.addr(0)+":2379 "+k.options, k.command)
			c.etcdctl(container, "endpoint", "health")
			c.put(c.client(c.addr(0)), "through the published port")
			c.docker("cp", container+":"+k.dataDir+"/consensus/BEGUN", c.t.TempDir())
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
		_ = exec.Command("docker", "rm", "--force", "--volumes", id).Run()
	})
	return id
}

// etcdctl waits until the member in a container is healthy, and then runs etcdctl there.
func (c *composed) etcdctl(container string, args ...string) string {
	c.t.Helper()
	c.docker("exec", container, "quartet", "status", "--wait", writeWithin.String())
	return c.docker(slices.Concat([]string{"exec", container, "etcdctl", "--command-timeout=1m"}, args)...)
}
