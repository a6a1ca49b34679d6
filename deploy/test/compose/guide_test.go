package compose

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestGuide runs the guide's blocks, and checks that the console shows what the guide says.
func TestGuide(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	if user := strings.TrimSpace(c.docker("inspect", "--format={{.Config.User}}", c.image)); user != "65532:65532" {
		t.Errorf("the Dockerfile's default target runs as %q", user)
	}
	c.step("bad settings", c.refuseBadSettings)
	c.shell(c.blocks("Start")[0])
	c.watch("three healthy members", func(v view) bool { return v.healthy() == 3 })
	c.step("gateways", c.scaleGateways)
	c.step("engines", c.swapEngines)
	c.step("dead leader", c.killLeader)
	c.step("wiped member", c.wipeMember)
	c.step("daemons that do not start", c.failWithoutLessor)
	c.step("stop", c.stopAll)
	c.step("profiles", c.startCompact)
}

// refuseBadSettings expects the check to name each bad variable, and "up" to fail. It then corrects the variables.
func (c *composed) refuseBadSettings() {
	check := c.blocks("Check the settings")[0]
	settings := [][3]string{
		{"QUARTET_AUTO_COMPACTION_RETENTION", "weekly", "7d"}, {"QUARTET_ENGINE_3", "peble", "Pebble"}, {"QUARTET_CONSOLE_WRITES", "maybe", "yes"},
		{"QUARTET_BACKUP_DIR", c.t.TempDir(), ""}, // user 65532 does not own it
	}
	for _, s := range settings {
		c.set(s[0], s[1])
	}
	out := c.shell("! " + check)
	c.shell("! docker compose up --detach")
	for _, s := range settings {
		if !strings.Contains(out, s[0]) {
			c.t.Errorf("the check does not name %s: %s", s[0], out)
		}
		c.set(s[0], s[2])
	}
	c.shell(check)
}

func (c *composed) scaleGateways() {
	c.shell(c.blocks("Scale the gateways")[0])
	c.watch("three gateways", func(v view) bool { return len(v.Gateways) == 3 })
	cl := c.client(c.addr(balancerPort))
	c.waitListed(cl, 3)
	c.requireListedURLsWork(balancerPort, "default", "quartet", 3)
	c.must(cl.Sync(c.ctx))
	c.put(cl, "through the listed URLs")
}

func (c *composed) swapEngines() {
	c.shell(c.blocks("Swap an engine")[0])
	c.watch("pebble for m1", func(v view) bool { return v.healthy() == 3 && v.member("m1").Engine == "pebble" })
	c.shell(c.blocks("Use your own engine")[0])
	c.watch("bbolt for m2", func(v view) bool { return v.healthy() == 3 && v.member("m2").Engine == "bbolt" })
}

// killLeader examines the cluster without its leader, and then starts that member again.
func (c *composed) killLeader() {
	name := leaderLine.FindStringSubmatch(c.docker("exec", c.container("quartet"), "quartet", "status"))[1]
	leader := strings.Replace(name, "m", "consensusd-", 1)
	c.docker("kill", c.container(leader))
	c.watch("a new leader, and one member down", func(v view) bool {
		return v.healthy() == 2 && v.member(name).Trouble != "" &&
			slices.ContainsFunc(v.Members, func(m member) bool { return m.Role == "leader" && m.Trouble == "" })
	})
	cl := c.client(c.addr(balancerPort))
	c.eventually("the member list has an unusable URL for the dead member", func() bool {
		list, err := cl.MemberList(c.ctx)
		return err == nil && strings.Contains(fmt.Sprint(list.Members), "http://"+leader+":1")
	})
	c.docker("start", c.container(leader))
}

func (c *composed) wipeMember() {
	old := c.watch("three healthy members", func(v view) bool { return v.healthy() == 3 }).member("m2").ID
	cl := c.client(c.addr(balancerPort))
	c.must(cl.Sync(c.ctx))
	c.shell(c.blocks("Wipe a member")[0])
	c.watch("m2 under a new ID", func(v view) bool { return v.healthy() == 3 && v.member("m2").ID != old })
	c.put(cl, "healed")
	c.watch("still three gateways", func(v view) bool { return len(v.Gateways) == 3 })
	if got, err := cl.Get(c.ctx, "/hello"); err != nil || got.Count != 1 {
		c.t.Fatalf("reading the key from the start: %v, %v", got, err)
	}
}

// failWithoutLessor expects "up" to fail if no lessor starts, and to succeed if only one member does not start.
func (c *composed) failWithoutLessor() {
	up := func(changes ...string) string {
		path := filepath.Join(c.dir, "broken.yml")
		c.write(path, strings.NewReplacer(changes...).Replace(c.read("docker-compose.yml")))
		return "docker compose --project-directory . --file " + path + " up --detach"
	}
	c.shell("! " + up("[leased, ", "[leased, --broken, ", "--wait=2m", "--wait=1s"))
	logs := c.docker("logs", c.container("probe"))
	if !strings.Contains(logs, "NOLESSOR") {
		c.t.Errorf("the probe printed %s", logs)
	}
	c.put(c.client(c.addr(balancerPort)), "no lessor")
	c.shell(up("--name=m2,", "--broken,", "--name=stored-2", "--broken", "--consensus=consensusd-2", "--broken="))
	c.compose("up", "--detach")
}

// stopAll expects the guide's command to remove the containers of a profile too.
func (c *composed) stopAll() {
	c.compose("up", "--detach", "single")
	c.shell(c.blocks("Stop")[1])
	left := c.docker("ps", "--all", "--filter=label=com.docker.compose.project="+c.name, "--format={{.Names}}")
	if left != "" {
		c.t.Errorf("containers remain after the stop: %s", left)
	}
}

// startCompact also wipes a member of that cluster.
func (c *composed) startCompact() {
	c.shell(c.blocks("Profiles")[0])
	c.waitListed(c.client(c.addr(compactPort)), 3)
	c.requireListedURLsWork(compactPort, "members", "member-2", 3)
	c.compose("rm", "--stop", "--force", "member-2")
	c.docker("volume", "rm", c.name+"_member-2")
	c.compose("up", "--detach", "member-2")
	c.hasConsole("member-2") // it waits for /readyz, which needs a member that votes
	if services := c.compose("--profile", "observability", "config", "--services"); !strings.Contains(services, "prometheus") || !strings.Contains(services, "grafana") {
		c.t.Errorf("the profile observability would start %s", services)
	}
}

// TestImageForEtcd runs a Compose file that was written for etcd's image. It builds the guide's target and tag
// with build.sh, because the Dockerfile's base image cannot be pulled.
func TestImageForEtcd(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image, regexp.MustCompile(`--target (\S+)`).FindStringSubmatch(c.blocks("Replace etcd's image")[0])[1])
	c.env = append(c.env, "COMPOSE_FILE=deploy/test/compose/testdata/etcd.yml", "DATA="+filepath.Join(t.TempDir(), "data"))
	c.compose("up", "--detach")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "through etcd gateway start")
	c.eventually("etcdctl has written its key", func() bool {
		got, err := cl.Get(c.ctx, "seeded")
		return err == nil && got.Count == 1
	})
	c.waitHealthy("flags")
	if help := c.docker("run", "--rm", "--network=none", c.image, "--help"); !strings.Contains(help, "Cluster Commands") {
		t.Errorf("--help printed %s", help)
	}
}

// TestApplication runs the guide's Compose file, with etcdctl as the application. The settings of the clone enable auth
// and TLS. The application mounts only the CA's certificate, and has services with the plain names of Quartet's.
func TestApplication(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	file, own := c.blocks("Add Quartet to your application")[0], []string{"nats", "backup", "prometheus", "gatewayd", "check"}
	for _, service := range own {
		file += "  " + service + ": {image: my-app, command: [nats, '--listen=0.0.0.0:2379']}\n"
	}
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	c.set("QUARTET_ROOT_PASSWORD", "change-me")
	settings, _, _ := strings.Cut(c.blocks("Enable TLS")[0], "\n")
	c.shell(settings)
	path := filepath.Join(t.TempDir(), "compose.yaml")
	directory := filepath.Dir(path) // of the application, in which the guide runs the scripts
	if strings.HasPrefix(c.compose("version", "--short"), "1.") {
		directory = root // includeFile is relative to it
		_, file, _ = strings.Cut(file, "\n")
		c.program = append(c.program, "-f", includeFile)
	} else {
		c.program[slices.Index(c.program, "--env-file")+1] = os.DevNull // only the include names the settings
	}
	c.program = append(c.program, "-f", path)
	err = os.WriteFile(path, []byte(strings.NewReplacer("my-app", c.image, "quartet/deploy", root+"/deploy", "quartet/.env", c.dir+"/.env").Replace(file)), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	script := func(name string, args ...string) string {
		flags := c.program[slices.Index(c.program, "--project-name"):]
		return c.run("env", slices.Concat([]string{"--chdir", directory, root + "/deploy/docker/" + name}, args, flags)...)
	}
	c.set("QUARTET_BACKUP_DIR", "quartet-backups") // the default directory would be the developer's
	c.compose("--profile", "quartet-backup", "up", "--detach", "--scale", "app=0")
	t.Cleanup(func() { c.program = append(c.program, "--profile", "quartet-backup") })
	c.waitHealthy("quartet-backup")
	gateway := c.container("quartet-gatewayd")
	c.set("QUARTET_LOG_LEVEL", "warn")
	script("upgrade.sh")
	if slices.Contains(c.containers("quartet-gatewayd"), gateway) {
		t.Error("the upgrade has kept the old gateway")
	}
	c.set("QUARTET_GATEWAYS", "2")
	script("apply.sh")
	if len(c.containers("quartet-gatewayd")) != 2 || len(c.containers("app")) > 0 {
		t.Error("the change has not added a gateway, or has started the application")
	}
	c.env = append(c.env, "HOLD_SECONDS=0")
	drills := script("drill.sh", allDrills...)
	for pattern, want := range map[string]int{`Killing \S+gatewayd`: 2, "The cluster is healthy": len(allDrills) + 1} {
		if len(regexp.MustCompile(pattern).FindAllString(drills, -1)) != want {
			t.Errorf("want %d times %q:\n%s", want, pattern, drills)
		}
	}
	for _, service := range own {
		command := c.docker("inspect", "--format={{.Config.Cmd}}", c.container(service))
		if strings.TrimSpace(command) != "[nats --listen=0.0.0.0:2379]" {
			t.Errorf("the application's %s runs %s", service, command)
		}
	}
	ca := filepath.Join(c.dir, "ca.crt")
	c.docker("cp", c.container("quartet")+":/certs/ca.crt", ca)
	if !strings.Contains(c.shell("! etcdctl --cacert ca.crt get /hello"), "user name is empty") {
		t.Error("a client without a user was not refused")
	}
	out := c.compose("run", "--rm", "-T", "-v", ca+":/ca.crt:ro", "app", "etcdctl", "--cacert=/ca.crt", "--user=root:change-me", "endpoint", "health", "--cluster")
	if !strings.Contains(out, "https://quartet:2379 is healthy") {
		t.Fatalf("the application printed %s", out)
	}
}

// view is the data of the console's overview.
type view struct {
	Members  []member
	Gateways []struct{}
	Findings []struct{ Severity, Kind, Detail string }
}

type member struct {
	ID, Name, Role, Engine, Trouble string
	Lessor                          bool
}

func (v view) member(name string) member {
	if i := slices.IndexFunc(v.Members, func(m member) bool { return m.Name == name }); i >= 0 {
		return v.Members[i]
	}
	return member{}
}

// healthy returns the number of voters without trouble.
func (v view) healthy() (n int) {
	for _, m := range v.Members {
		if m.Trouble == "" && (m.Role == "leader" || m.Role == "follower") {
			n++
		}
	}
	return n
}

// watch waits until the console, at its fixed address, shows a state.
func (c *composed) watch(what string, shows func(view) bool) (v view) {
	c.t.Helper()
	client := http.Client{Timeout: skipWithin}
	c.eventually("the console shows "+what, func() bool {
		resp, err := client.Get("http://" + c.addr(consolePort) + "/api/cluster")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		v = view{}
		return json.NewDecoder(resp.Body).Decode(&struct{ Cluster *view }{&v}) == nil && shows(v)
	})
	return v
}
