package supervision

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	natsgo "github.com/nats-io/nats.go"

	"github.com/quartet-kv/quartet/deploy/internal/split"
)

const splitCluster = "quartet up --split --members=1 --data-dir=data --client-addr=ADDR0 "

// openDaemons returns the processes of a running splitCluster that serve a caller without a certificate.
// It fails if a process does not serve a caller with the given TLS flags.
func (s site) openDaemons(tlsFlags string) (open []string) {
	s.t.Helper()
	rows, err := split.ReadTable(filepath.Join(s.dir, "data"))
	must(s.t, err)
	for _, row := range rows {
		address := row.Address
		switch row.Name {
		case "gatewayd-1": // the table has its client port
			continue
		case "nats":
			address = "nats://" + address
		}
		s.succeed("quartet health --wait=1m " + address + tlsFlags)
		_, err := s.run("quartet health " + address)
		if err == nil {
			open = append(open, row.Name)
		}
	}
	return open
}

func TestSplitClosesItsPortsByDefaultAndKeepsItsData(t *testing.T) {
	t.Parallel()
	const certificate = " --tls-ca=data/certs/ca.crt --tls-cert=data/certs/gatewayd.crt --tls-key=data/certs/gatewayd.key"
	s := newSite(t)
	must(t, os.Mkdir(filepath.Join(s.dir, "data"), 0o755))
	s.write("keys.yaml", "/secret: hunter2")
	for _, step := range []struct{ flags, caller, open string }{
		{"--tls=false --initial-keys=keys.yaml", "", "nats consensusd-1 stored-1 leased-1"},
		{"", certificate, ""},
		{"--tls=false", "", "nats consensusd-1 stored-1 leased-1"},
	} {
		cluster := s.start(splitCluster + step.flags)
		cluster.expect("READY=1")
		if got := strings.Join(s.openDaemons(step.caller), " "); got != step.open {
			t.Errorf("with the flags %q, %q serve a caller without a certificate, want %q", step.flags, got, step.open)
		}
		if got := s.succeed("quartet keys export --endpoints=ADDR0"); !strings.Contains(got, "hunter2") {
			t.Errorf("with the flags %q, the keys are %q", step.flags, got)
		}
		cluster.Kill()
	}
	if log := s.read("data/logs/stored-1.log"); !strings.Contains(log, "--tls-cert") {
		t.Errorf("the refusal of a caller without TLS names no flag:\n%s", log)
	}
	keys, err := filepath.Glob(filepath.Join(s.dir, "data/certs/*.key"))
	if err != nil || len(keys) == 0 {
		t.Fatalf("got the key files %q: %v", keys, err)
	}
	for _, path := range append(keys, filepath.Join(s.dir, "data/logs/gatewayd-1.log")) {
		info, err := os.Stat(path)
		must(t, err)
		if info.Mode().Perm() != 0o600 {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
	}
}

func TestUserCertificatesOpenOnlyTheClientPort(t *testing.T) {
	t.Parallel()
	users := []string{"shop", "quartet-member", "consensusd", "gatewayd"}
	for name, foreignCA := range map[string]bool{"generated CA": false, "existing CA": true} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			if foreignCA {
				s.renameCA()
			}
			s.succeed("quartet certs --dir=. --users=" + strings.Join(users, ","))
			member := s.start(secureMember + serverPair + peerPair + "--trusted-ca-file=ca.crt --peer-trusted-ca-file=ca.crt")
			member.expect("READY=1")
			for _, file := range []string{"peer", "server", "gatewayd"} {
				s.succeed("quartet health ADDR1" + roleFiles(file))
			}
			s.start("quartet nats --listen=ADDR3" + roleFiles("nats")).expect("READY=1")
			for _, user := range users {
				file := "user-" + user
				s.succeed("quartet member list --endpoints=https://ADDR0 --cacert=ca.crt --cert=" + file + ".crt --key=" + file + ".key")
				_, err := s.run("quartet health ADDR1" + roleFiles(file))
				if err == nil {
					t.Fatalf("the peer port accepts %s", file)
				}
				err = s.subscribe("ADDR3", file)
				if !errors.Is(err, natsgo.ErrPermissionViolation) {
					t.Errorf("%s subscribes at NATS: %v", file, err)
				}
			}
			member.waitForOutput("--peer-cert-allowed-cn")
		})
	}
}

// renameCA gives the site's CA another name, like a CA that `quartet certs` has not created.
func (s site) renameCA() {
	ca, err := tls.LoadX509KeyPair(filepath.Join(s.dir, "ca.crt"), filepath.Join(s.dir, "ca.key"))
	must(s.t, err)
	ca.Leaf.RawSubject = nil
	ca.Leaf.Subject.CommonName = "etcd-ca"
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	must(s.t, err)
	s.write("ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

// subscribe subscribes to all subjects of a NATS server with the given certificate, and returns the server's refusal.
func (s site) subscribe(address, file string) error {
	path := filepath.Join(s.dir, file)
	conn, err := natsgo.Connect(s.words.Replace(address), natsgo.RootCAs(filepath.Join(s.dir, "ca.crt")), natsgo.ClientCert(path+".crt", path+".key"))
	must(s.t, err)
	defer conn.Close()
	_, err = conn.SubscribeSync(">")
	return errors.Join(err, conn.Flush(), conn.LastError())
}
