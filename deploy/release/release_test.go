// Package release tests `make release`. That compiles everything for another architecture, so:
//
//	go test ./deploy/release -release -timeout 30m
package release

import (
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/version"
)

var release = flag.Bool("release", false, "make a release of the last commit twice, which takes minutes")

func TestChangelogBeginsWithThisRelease(t *testing.T) {
	_, newest, _ := strings.Cut(strings.Replace(string(read(t, "../../CHANGELOG.md")), "\n## Unreleased", "", 1), "\n## ")
	if got := strings.TrimSuffix(strings.Fields(newest)[0], ","); got != version.Release {
		t.Errorf("the newest release there is %s, want %s", got, version.Release)
	}
}

// TestRelease makes it in two clones. They share Go's build cache.
func TestRelease(t *testing.T) {
	if !*release {
		t.Skip("only with -release")
	}
	dir := makeRelease(t)
	for arch, machine := range map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64} {
		program := dir + "/quartet-linux-" + arch
		isStatic(t, program, machine)
		hasSBOM(t, program)
		for _, name := range []string{"quartet-linux-" + arch, "quartet-linux-" + arch + ".cdx.json"} {
			if line := fmt.Sprintf("%x  %s\n", sha256.Sum256(read(t, dir+"/"+name)), name); !strings.Contains(string(read(t, dir+"/SHA256SUMS")), line) {
				t.Errorf("SHA256SUMS lacks %s", line)
			}
		}
	}
	if said := run(t, dir+"/quartet-linux-"+runtime.GOARCH, "--version"); !strings.Contains(said, version.Release) {
		t.Errorf("the program says %q, want %s", said, version.Release)
	}
	run(t, "diff", "--recursive", dir, makeRelease(t))
}

func makeRelease(t *testing.T) (dir string) {
	clone := t.TempDir()
	run(t, "git", "clone", "--quiet", "../..", clone)
	run(t, "make", "-C", clone, "release")
	return clone + "/release"
}

func isStatic(t *testing.T, program string, machine elf.Machine) {
	f, err := elf.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	dynamic := slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC })
	if dynamic || f.Machine != machine {
		t.Errorf("%s is for %v, dynamic: %t", program, f.Machine, dynamic)
	}
}

// hasSBOM finds there every module of others that is linked into the program.
func hasSBOM(t *testing.T, program string) {
	type component struct{ Name, Version string }
	var sbom struct {
		BOMFormat  string
		Metadata   struct{ Component component }
		Components []component
	}
	if err := json.Unmarshal(read(t, program+".cdx.json"), &sbom); err != nil {
		t.Fatal(err)
	}
	if sbom.BOMFormat != "CycloneDX" || sbom.Metadata.Component.Version != "v"+version.Release {
		t.Errorf("the SBOM of %s is %q, of %v", program, sbom.BOMFormat, sbom.Metadata.Component)
	}
	info, err := buildinfo.ReadFile(program)
	if err != nil || len(info.Deps) == 0 {
		t.Fatalf("%s names no modules: %v", program, err)
	}
	for _, m := range info.Deps {
		if m.Sum != "" && !slices.Contains(sbom.Components, component{m.Path, m.Version}) {
			t.Errorf("the SBOM of %s lacks %s %s", program, m.Path, m.Version)
		}
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return string(out)
}
