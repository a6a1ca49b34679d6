package supervision

import (
	"context"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// site is a directory with the files of `quartet certs` and an empty revocation list. In its command lines, ADDR0 to
// ADDR9 stand for free loopback addresses, and MOCK for an HTTP server that refuses every request.
type site struct {
	t     *testing.T
	dir   string
	words *strings.Replacer
}

func newSite(t *testing.T) site {
	testcache.Disable()
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	t.Cleanup(mock.Close)
	words := []string{"quartet ", program + " ", "MOCK", mock.Listener.Addr().String()}
	first := freePorts(t, 10)
	for i, digit := range "0123456789" {
		words = append(words, "ADDR"+string(digit), ports.Loopback(first+i))
	}
	s := site{t, t.TempDir(), strings.NewReplacer(words...)}
	s.succeed("quartet certs --dir=. --hosts=127.0.0.1")
	ca, err := certs.Open(s.dir)
	must(t, err)
	must(t, ca.Revoke(filepath.Join(s.dir, "ca.crl")))
	s.write("ca.crl", string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: []byte(s.read("ca.crl"))})))
	return s
}

func (s site) read(name string) string { return read(s.t, filepath.Join(s.dir, name)) }

func (s site) write(name, content string) {
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o600))
}

// start starts a command line, which may begin with variables.
func (s site) start(line string) *server {
	return start(s.t, s.dir, strings.Fields("env "+s.words.Replace(line))...)
}

// run returns the output of a command line.
func (s site) run(line string, more ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "env", append(strings.Fields(s.words.Replace(line)), more...)...)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s site) succeed(line string) string {
	s.t.Helper()
	out, err := s.run(line)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

// expectWords starts a command line, and waits until its output has all words.
func (s site) expectWords(line string, words ...string) {
	s.t.Helper()
	process := s.start(line)
	defer process.Kill()
	for _, word := range words {
		process.waitForOutput(word)
	}
}

const (
	plainMember = "quartet member --heartbeat-interval=10 --election-timeout=100 --listen-client-urls=http://ADDR0 " +
		"--advertise-client-urls=http://ADDR0 --listen-peer-urls=http://ADDR1 --initial-advertise-peer-urls=http://ADDR1 "
	lonelyGateway = "quartet gatewayd --consensus=MOCK --client-listen=ADDR2 "
	serverPair    = "--cert-file=server.crt --key-file=server.key "
	peerPair      = "--peer-cert-file=peer.crt --peer-key-file=peer.key "
	clientFiles   = serverPair + "--trusted-ca-file=ca.crt --client-crl-file=ca.crl --auth-token=jwt,sign-method=ES256,priv-key=leased.key,pub-key=leased.crt "
	toolFiles     = "--cacert=ca.crt --cert=user-root.crt --key=user-root.key "
	mockBucket    = "s3://bucket?region=r&endpoint=http://MOCK"
)

var secureMember = strings.ReplaceAll(plainMember, "http:", "https:")

func roleFiles(role string) string {
	return " --tls-ca=ca.crt --tls-cert=" + role + ".crt --tls-key=" + role + ".key "
}

// The package trust tests all forms. This test shows that every flag reads its file with that package.
func TestEveryFileFlagReadsOrNamesItsFile(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("bucket.crt", s.read("ca.crt"))
	for _, name := range []string{"ca.crt", "ca.crl"} {
		s.write(name, "\xff\xfe"+strings.Join(strings.Split(s.read(name), ""), "\x00")+"\x00") // UTF-16
	}
	s.write("unusable", "")
	fileName := regexp.MustCompile(`[a-z-]+\.(crt|key|crl)\b`)
	for _, c := range []struct{ line, success string }{
		{secureMember + clientFiles + peerPair + "--peer-trusted-ca-file=ca.crt --peer-crl-file=ca.crl " +
			"--peer-client-cert-file=stored.crt --peer-client-key-file=stored.key", "ready to serve"},
		{"quartet nats --listen=ADDR3" + roleFiles("nats"), "serving"},
		{lonelyGateway + clientFiles + "--nats=nats://ADDR3" + roleFiles("gatewayd"), "connected to NATS"},
		{"quartet member list --endpoints=ADDR0 " + toolFiles, "default"},
		{"quartet backup run --to=backup --endpoints=ADDR0 " + toolFiles, "revision"},
		{"AWS_CA_BUNDLE= SSL_CERT_FILE=bucket.crt quartet backup list --from=" + mockBucket + "&credentials=none", "Access Denied"},
	} {
		for _, at := range fileName.FindAllStringIndex(c.line, -1) {
			s.expectWords(c.line[:at[0]]+"unusable"+c.line[at[1]:], "unusable", "the file is empty")
		}
		process := s.start(c.line)
		process.waitForOutput(c.success)
		output := process.Output()
		if strings.Contains(output, "effect") {
			t.Errorf("%s:\n%s", c.line, output)
		}
	}
	s.succeed("quartet health ADDR0" + roleFiles("gatewayd"))
}

func TestFileThatOtherSettingsDisableIsNamed(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for _, c := range [][]string{
		{plainMember + serverPair + "--client-crl-file=ca.crl", "server.crt", "server.key", "ca.crl without an https"},
		{plainMember + "--trusted-ca-file=ca.crt", "ca.crt", "no client address uses TLS"},
		{plainMember + peerPair + "--peer-trusted-ca-file=ca.crt", "peer.crt", "ca.crt", "is not https"},
		{plainMember + "--peer-crl-file=ca.crl", "ca.crl", "is not https"},
		{secureMember + serverPair + "--peer-auto-tls --peer-trusted-ca-file=ca.crt", "ca.crt", "accepts every peer"},
		{secureMember + serverPair + peerPair + "--peer-crl-file=ca.crl", "ca.crl", "requests no certificate"},
		{secureMember + serverPair + peerPair + "--peer-cert-allowed-cn=alice", "alice", "requests no certificate"},
		{secureMember + serverPair + peerPair + "--client-crl-file=ca.crl --print-config", "requests no certificate"},
		{lonelyGateway + "--auto-tls --client-crl-file=ca.crl", "ca.crl", "requests no certificate"},
		{lonelyGateway + serverPair + "--trusted-ca-file=peer.crt", "peer.crt", "no certificate in the file is a CA"},
		{lonelyGateway + "--trusted-ca-file=ca.crt", "ca.crt", "needs --cert-file"},
		{lonelyGateway + "--client-cert-allowed-cn=alice", "certificates are not checked"},
		{lonelyGateway + "--auth-token=simple,priv-key=peer.key", "peer.key", "not jwt"},
		{lonelyGateway + "--auth-token=jwt,sign-method=HS256,priv-key=peer.key,pub-key=peer.crt", "peer.crt", "shared key"},
		{lonelyGateway + "--auth-token=jwt,sign-method=ES256,privkey=peer.key,pub-key=peer.crt", "privkey", "unknown option"},
		{"quartet health MOCK --tls-ca=ca.crt", "ca.crt", "needs --tls-cert"},
		{"quartet balancer --listen-addr=ADDR4 --endpoints=MOCK --trusted-ca-file=ca.crt", "ca.crt", "only to --discovery-srv"},
		{"quartet status http://MOCK " + toolFiles, "ca.crt", "user-root.key", "disables TLS"},
		{"quartet migrate --data-dir=new --from-endpoints=http://MOCK " + toolFiles, "ca.crt", "disables TLS"},
		{"quartet backup run --to=backup --endpoints=MOCK --insecure-skip-tls-verify " + toolFiles, "ca.crt", "accepts every server"},
		{"AWS_CA_BUNDLE=ca.crt quartet backup list --from=" + mockBucket + "&credentials=none", "ca.crt", "set SSL_CERT_FILE"},
	} {
		s.expectWords("TMPDIR=. "+c[0], c[1:]...)
	}
}
