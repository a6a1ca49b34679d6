package cli

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// kubeadmFlags are those of the static pod that kubeadm writes, in its order.
const kubeadmFlags = `
--advertise-client-urls=https://NODE:2379
--cert-file=/etc/kubernetes/pki/etcd/server.crt
--client-cert-auth=true
--data-dir=/var/lib/etcd
--initial-advertise-peer-urls=https://NODE:2380
--initial-cluster=control-plane=https://NODE:2380
--key-file=/etc/kubernetes/pki/etcd/server.key
--listen-client-urls=https://127.0.0.1:2379,https://NODE:2379
--listen-metrics-urls=http://127.0.0.1:2381
--listen-peer-urls=https://NODE:2380
--name=control-plane
--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
--peer-client-cert-auth=true
--peer-key-file=/etc/kubernetes/pki/etcd/peer.key
--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
--snapshot-count=10000
--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt`

// TestStaticPodOfKubeadm runs `quartet member` as kubeadm runs etcd, asks what the
// kubelet asks, and writes as the API server does.
func TestStaticPodOfKubeadm(t *testing.T) {
	for version, flags := range map[string][]string{
		"etcd 3.5": {"--experimental-initial-corrupt-check=true", "--experimental-watch-progress-notify-interval=5s"},
		"etcd 3.6": {"--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=5s"},
	} {
		t.Run(version, func(t *testing.T) { runStaticPod(t, flags) })
	}
}

func runStaticPod(t *testing.T, flags []string) {
	dir := t.TempDir()
	pki := filepath.Join(dir, "pki")
	makePKI(t, pki)
	first, err := ports.Free(4)
	if err != nil {
		t.Fatal(err)
	}
	// The node's address is the loopback too, with a port of its own.
	node, peer, local, metrics := ports.Loopback(first), ports.Loopback(first+1), ports.Loopback(first+2), ports.Loopback(first+3)
	args := strings.Fields(strings.NewReplacer("NODE:2379", node, "NODE:2380", peer, "127.0.0.1:2379", local, "127.0.0.1:2381", metrics,
		"/etc/kubernetes/pki/etcd", pki, "/var/lib/etcd", filepath.Join(dir, "data")).Replace(kubeadmFlags))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stop := startMember(t, ctx, append(args, flags...)...)
	for _, probe := range []string{"/health?exclude=NOSPACE&serializable=true", "/health?serializable=false", "/livez", "/readyz"} {
		if got := ask(t, ctx, "http://"+metrics+probe); got != http.StatusOK {
			t.Errorf("%s: status %d", probe, got)
		}
	}
	putAsAPIServer(t, ctx, pki, "https://"+local, "https://"+node)
	stop()
}

// startMember runs `quartet member` until the function that it returns is called.
func startMember(t *testing.T, ctx context.Context, args ...string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	said, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		cmd := command()
		cmd.SetArgs(append([]string{"member"}, args...))
		cmd.SetOut(out)
		err := cmd.ExecuteContext(ctx)
		out.CloseWithError(err)
		ended <- err
	}()
	// It speaks when it serves.
	if _, err := said.Read(make([]byte, 1)); err != nil {
		t.Fatalf("ended before it served: %v", err)
	}
	go io.Copy(io.Discard, said)
	return func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("stopped: %v", err)
		}
	}
}

func makePKI(t *testing.T, dir string) {
	t.Helper()
	authority, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	hosts := []string{"control-plane", "localhost", "127.0.0.1"}
	for _, r := range []certs.Request{{File: "server", CommonName: "control-plane", Hosts: hosts}, {File: "peer", CommonName: "control-plane", Hosts: hosts},
		{File: "apiserver-etcd-client", CommonName: "kube-apiserver-etcd-client"}} {
		if _, err := authority.Issue(r); err != nil {
			t.Fatal(err)
		}
	}
}

func ask(t *testing.T, ctx context.Context, url string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func putAsAPIServer(t *testing.T, ctx context.Context, pki string, endpoints ...string) {
	t.Helper()
	file := func(name string) string { return filepath.Join(pki, name) }
	info := transport.TLSInfo{CertFile: file("apiserver-etcd-client.crt"), KeyFile: file("apiserver-etcd-client.key"), TrustedCAFile: file("ca.crt")}
	config, err := info.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	for _, endpoint := range endpoints {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := client.Put(ctx, "/registry/namespaces/default", "x"); err != nil {
			t.Errorf("put at %s: %v", endpoint, err)
		}
		client.Close()
	}
}
