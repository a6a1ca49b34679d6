package compose

// These tests need no Docker. They check what matters only on hosts that the other tests do not run on.

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// composeFiles has each Compose file under the prefix of its services.
var composeFiles = map[string]string{"": "docker-compose.yml", "quartet-": includeFile}

// declaredService is a service as its file has it, without the values of variables.
type declaredService struct {
	Image                        string
	Build                        any
	Command, Entrypoint, Volumes []string
	Environment                  map[string]string
	Healthcheck                  struct{ Test []string }
	SecurityOpt                  []string `yaml:"security_opt"`
	DependsOn                    nameList `yaml:"depends_on"`
}

// nameList accepts a list of names, or a mapping whose keys are the names.
type nameList []string

func (n *nameList) UnmarshalYAML(node *yaml.Node) error {
	if node.Kind == yaml.SequenceNode {
		return node.Decode((*[]string)(n))
	}
	var mapping map[string]any
	err := node.Decode(&mapping)
	*n = slices.Collect(maps.Keys(mapping))
	return err
}

func readServices(t *testing.T, path string) map[string]declaredService {
	testcache.Disable()
	text, err := os.ReadFile(filepath.Join(repository, path))
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Services map[string]declaredService }
	err = yaml.Unmarshal(text, &file)
	if err != nil || len(file.Services) == 0 {
		t.Fatalf("%s has no services: %v", path, err)
	}
	return file.Services
}

// TestOneServiceBuildsTheImage checks two rules. Parallel builds of one tag can fail on Docker's containerd image store,
// so only certs builds. Compose builds only the named services and their dependencies, so the others depend on certs.
func TestOneServiceBuildsTheImage(t *testing.T) {
	for prefix, path := range composeFiles {
		services, builder := readServices(t, path), prefix+"certs"
		var startsBuilder func(string) bool
		startsBuilder = func(name string) bool {
			return name == builder || slices.ContainsFunc(services[name].DependsOn, startsBuilder)
		}
		for name, service := range services {
			if builds := service.Build != nil; builds != (name == builder) {
				t.Errorf("%s: %s has the build %v, but exactly %s must have one", path, name, service.Build, builder)
			}
			if service.Image == services[builder].Image && !startsBuilder(name) {
				t.Errorf("%s: %s does not depend on %s, so it cannot start without the image", path, name, builder)
			}
		}
	}
}

// TestMountsUnderSELinux checks that each container may read the paths of the host that it mounts by default. The option z
// relabels a whole tree, so it is only for the monitoring files and the default backup, and never for a directory of the user.
func TestMountsUnderSELinux(t *testing.T) {
	for _, path := range composeFiles {
		for name, service := range readServices(t, path) {
			needsExemption := false
			for _, volume := range service.Volumes {
				options := strings.Split(volume[strings.LastIndex(volume, ":")+1:], ",")
				own := strings.HasPrefix(volume, "./deploy/monitoring/") || strings.Contains(volume, "compose-backups:")
				if slices.Contains(options, "z") != own || slices.Contains(options, "Z") {
					t.Errorf("%s: %s mounts %s, but exactly Quartet's own paths must get the shared label z", path, name, volume)
				}
				needsExemption = needsExemption || (!own && (strings.HasPrefix(volume, ".") || strings.HasPrefix(volume, "${PWD")))
			}
			if slices.Contains(service.SecurityOpt, "label=disable") != needsExemption {
				t.Errorf("%s: %s has %q, but exactly the services that mount the project need label=disable", path, name, service.SecurityOpt)
			}
		}
	}
}

// confinedBuild runs build.sh with stand-ins for Go and for Docker's snap, which has a /tmp of its own, and cannot read a
// hidden directory of the user's home. The clone $0 takes the place of the home.
const confinedBuild = `
go() { [ "$1" != build ] || { mkdir -p bin; touch bin/quartet bin/etcdctl; }; [ "$1 $2" != 'env GOHOSTOS' ] || echo linux; }
docker() {
  [ "$1" = build ] || return 1
  local context
  context=$(cd "${!#}" && pwd -P)
  [[ $context == "$clone"/[^.]* && -f $context/Dockerfile ]] || { echo "path $context not found"; return 1; }
  touch "$clone/built"
}
export -f go docker
tar -c deploy/docker deploy/goenv.sh | tar -x -C "$0"
cd "$0"
export clone=$(pwd -P)
deploy/docker/build.sh
rm built
ls -A bin`

func TestBuildWithDockerSnap(t *testing.T) {
	testcache.Disable()
	c := &composed{t: t, ctx: t.Context(), root: repository}
	if out := c.run("bash", "-ec", confinedBuild, t.TempDir()); !t.Failed() && out != "etcdctl\nquartet\n" {
		t.Errorf("the build has left more than the programs in bin:\n%s", out)
	}
}

// TestCheckoutOnWindows checks that the settings of Git for Windows alter no file. A script with CRLF does not run.
func TestCheckoutOnWindows(t *testing.T) {
	testcache.Disable()
	staged, err := exec.CommandContext(t.Context(), "git", "-C", repository, "ls-files", "--stage", "-z").Output()
	if err != nil || len(staged) == 0 {
		t.Skipf("a source archive has no index: %v", err)
	}
	c := &composed{t: t, ctx: t.Context(), root: repository, dir: t.TempDir()}
	c.run("git", "-c", "core.autocrlf=true", "-c", "core.symlinks=false", "checkout-index", "--all", "--prefix="+c.dir+"/")
	var paths, want []string
	for entry := range strings.SplitSeq(strings.TrimSuffix(string(staged), "\x00"), "\x00") {
		about, path, _ := strings.Cut(entry, "\t")
		if strings.HasPrefix(about, "120000 ") {
			t.Errorf("%s is a symbolic link, which the checkout replaces with a text file", path)
		}
		paths, want = append(paths, path), append(want, strings.Fields(about)[1])
	}
	list := filepath.Join(t.TempDir(), "paths")
	c.write(list, c.dir+"/"+strings.Join(paths, "\n"+c.dir+"/")+"\n")
	got := strings.Fields(c.run("sh", "-ec", `git hash-object --no-filters --stdin-paths <"$0"`, list))
	if len(got) != len(want) {
		t.Fatalf("got %d hashes for %d files", len(got), len(want))
	}
	for i, path := range paths {
		if got[i] != want[i] {
			t.Fatalf("the checkout has altered %s", path)
		}
	}
}
