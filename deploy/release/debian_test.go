package release

import (
	"os"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/version"
)

const (
	// Some container images configure dpkg to omit documentation.
	install = "dpkg --path-include='*' --install /run/quartet.deb"
	etcdctl = "ETCDCTL_API=3 etcdctl --command-timeout=1m --dial-timeout=1m "

	quartetUnit = "/usr/lib/systemd/system/quartet.service"
	etcdUnit    = "/lib/systemd/system/etcd.service"
)

// checkDebianPackage installs a package in sandboxes. It needs root and the packages etcd-server, etcd-client, iproute2
// and systemd.
func checkDebianPackage(t *testing.T, deb []byte) {
	for name, test := range map[string]func(*testing.T, sandbox){"new member": testNewMember, "beside etcd": testBesideEtcd} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			must(t, os.WriteFile(s.path("/run/quartet.deb"), deb, 0o644))
			// The package's scripts find a running systemd, whose systemctl only records its arguments.
			s.shell(`mkdir -p /run/systemd/system && printf '#!/bin/sh\necho "$*" >>/run/calls\n' >"$(command -v systemctl)"`)
			test(t, s)
		})
	}
}

// wantSystemctl checks the calls of systemctl since the last check.
func wantSystemctl(t *testing.T, s sandbox, want string) {
	t.Helper()
	if got := s.shell("cat /run/calls && rm /run/calls"); got != want {
		t.Errorf("the calls of systemctl are %q, want %q", got, want)
	}
}

// verifyUnit fails for warnings too, such as those about unknown keys.
func verifyUnit(t *testing.T, s sandbox, name string) {
	t.Helper()
	if out := s.shell("systemd-analyze verify --man=no " + name); out != "" {
		t.Errorf("systemd-analyze verify %s:\n%s", name, out)
	}
}

func testNewMember(t *testing.T, s sandbox) {
	s.shell(install)
	wantSystemctl(t, s, "daemon-reload\n")
	verifyUnit(t, s, "quartet.service")
	contains(t, s.shell("quartet --version"), "Quartet Version: "+version.Release)
	contains(t, s.shell("stat -c '%U:%G %a' /var/lib/quartet"), "quartet:quartet 700")
	contains(t, s.shell("zcat /usr/share/man/man1/quartet-member.1.gz"), "--config-file")
	contains(t, s.shell(`bash -c '. /usr/share/bash-completion/completions/quartet && complete -p'`), "quartet")
	s.shell("ls /usr/share/zsh/vendor-completions/_quartet /usr/share/fish/vendor_completions.d/quartet.fish")

	stop := s.startUnit(quartetUnit)
	s.shell(etcdctl + "put greeting hello")

	// An upgrade keeps the configuration, and leaves the running member alone.
	s.shell("sed -i 's/^#memory-budget/memory-budget/' /etc/quartet/member.yaml && " + install)
	wantSystemctl(t, s, "daemon-reload\n")
	s.shell("grep ^memory-budget /etc/quartet/member.yaml")
	must(t, stop())
	stop = s.startUnit(quartetUnit)
	contains(t, s.shell(etcdctl+"get greeting"), "hello")
	must(t, stop())

	// A purge keeps the data.
	s.shell("dpkg --purge quartet && test ! -e /usr/bin/quartet && test ! -e /etc/quartet/member.yaml")
	wantSystemctl(t, s, "disable --now quartet.service\ndaemon-reload\n")
	s.shell(install)
	s.startUnit(quartetUnit)
	contains(t, s.shell(etcdctl+"get greeting"), "hello")
}

func testBesideEtcd(t *testing.T, s sandbox) {
	s.shell("mount -t tmpfs -o mode=700,uid=$(id -u etcd) tmpfs /var/lib/etcd") // hides this machine's data
	stopEtcd := s.startUnit(etcdUnit)
	s.shell(etcdctl + "put before installation")
	s.shell(install)
	wantSystemctl(t, s, "daemon-reload\n")
	s.shell(etcdctl + "put after installation && dpkg --verify quartet")
	contains(t, s.shell("etcd --version"), "Git SHA")
	_ = stopEtcd() // etcd dies from the signal

	// The override's comment has the commands that move a member to Quartet.
	s.shell(`sed -n 's/^#   //p' /usr/share/quartet/etcd-override.conf | sh -e`)
	verifyUnit(t, s, "etcd.service")
	stop := s.startUnit(etcdUnit, "/etc/systemd/system/etcd.service.d/quartet.conf")
	contains(t, s.shell(etcdctl+"get --from-key ''"), "after\ninstallation\nbefore\ninstallation\n")
	s.shell("test -d /var/lib/etcd/default/store")
	must(t, stop())
}
