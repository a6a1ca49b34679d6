package release

import (
	"debug/buildinfo"
	"debug/elf"
	"debug/macho"
	"encoding/json"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// TestRelease checks the files of a release, installs its Debian package, and requires the same files from a second clone.
// Each further platform takes minutes to compile, so only the group Large has them.
func TestRelease(t *testing.T) {
	tier.Install.Require(t)
	platforms := "linux/" + runtime.GOARCH
	if tier.Large.Selected() {
		platforms = "linux/amd64 linux/arm64 darwin/arm64"
	}
	dir := makeRelease(t, "022", platforms)
	for platform := range strings.FieldsSeq(platforms) {
		goos, goarch, _ := strings.Cut(platform, "/")
		program := dir + "/quartet-" + goos + "-" + goarch
		if goos == "darwin" {
			startsOnMacOS(t, program)
		} else {
			isStatic(t, program, map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[goarch])
			contains(t, run(t, "dpkg-deb", "--field", debianPackage(dir, goarch), "Architecture"), goarch)
		}
		hasSBOM(t, program)
		isArchived(t, program, dir, "quartet-"+version.Release+"-"+goos+"-"+goarch)
		if goos == runtime.GOOS && goarch == runtime.GOARCH {
			contains(t, run(t, program, "--version"), "Quartet Version: "+version.Release)
		}
	}
	checked := run(t, "env", "--chdir", dir, "LC_ALL=C", "sha256sum", "--check", "SHA256SUMS")
	files, err := os.ReadDir(dir)
	must(t, err)
	for _, file := range files {
		if file.Name() != "SHA256SUMS" {
			contains(t, checked, file.Name()+": OK")
		}
	}
	checkDebianPackage(t, read(t, debianPackage(dir, runtime.GOARCH)))
	run(t, "diff", "--recursive", dir, makeRelease(t, "077", platforms))
}

// makeRelease runs "make release" in a new clone, and returns the directory of the results.
func makeRelease(t *testing.T, umask, platforms string) (dir string) {
	checkout := clone(t)
	run(t, "sh", "-c", `umask "$1" && make -C "$2" release PLATFORMS="$3"`, "sh", umask, checkout, platforms)
	return checkout + "/release"
}

func debianPackage(dir, goarch string) string {
	return dir + "/quartet_" + strings.Replace(version.Release, "-", "~", 1) + "_" + goarch + ".deb"
}

func isStatic(t *testing.T, program string, machine elf.Machine) {
	f, err := elf.Open(program)
	must(t, err)
	defer f.Close()
	dynamic := slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC })
	if dynamic || f.Machine != machine {
		t.Errorf("%s is for %v, dynamic: %t", program, f.Machine, dynamic)
	}
}

// startsOnMacOS checks for the load commands without which macOS refuses a program.
func startsOnMacOS(t *testing.T, program string) {
	f, err := macho.Open(program)
	must(t, err)
	defer f.Close()
	for name, command := range map[string]uint32{"LC_UUID": 0x1b, "LC_CODE_SIGNATURE": 0x1d} {
		if !slices.ContainsFunc(f.Loads, func(l macho.Load) bool { return f.ByteOrder.Uint32(l.Raw()) == command }) {
			t.Errorf("%s has no %s", program, name)
		}
	}
}

// isArchived checks that dir/name.tar.gz holds the program and its documentation.
func isArchived(t *testing.T, program, dir, name string) {
	unpacked := t.TempDir()
	run(t, "tar", "--extract", "--file", dir+"/"+name+".tar.gz", "--directory", unpacked)
	unpacked += "/" + name + "/"
	run(t, "cmp", program, unpacked+"quartet")
	run(t, "test", "-x", unpacked+"quartet")
	contains(t, run(t, "zcat", unpacked+"man/man1/quartet-member.1.gz"), "--config-file")
	for file, want := range map[string]string{
		"LICENSE":                  "Apache License",
		"THIRD_PARTY_LICENSES":     "go.etcd.io/raft/v3: LICENSE",
		"completions/quartet.bash": "bash completion",
		"completions/_quartet":     "#compdef quartet",
		"completions/quartet.fish": "fish completion",
	} {
		contains(t, string(read(t, unpacked+file)), want)
	}
}

// hasSBOM checks that the program's SBOM lists every third-party module that is linked into it.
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
