package cli

import (
	"os"
	"strings"
	"testing"
)

func TestComposeAdaptsAnOverriddenMember(t *testing.T) {
	const health = "http://127.0.0.1:2381"
	t.Setenv("QUARTET_GATEWAYD_CERT_FILE", "server.crt")
	t.Setenv("ETCD_CERT_FILE", "")
	for _, c := range []struct{ args, metrics, wantArgs, wantMetrics string }{
		{"--listen-client-urls http://a:1 --name http://b", "", "--listen-client-urls https://a:1 --name http://b", health},
		{"--listen-peer-urls=http://a:1,http://b:1", "http://a:2", "--listen-peer-urls=http://a:1,http://b:1", "http://a:2," + health},
		{"--adapt-client-urls --listen-peer-urls=http://a:1", "", "--adapt-client-urls --listen-peer-urls=http://a:1", health},
		{"--listen-metrics-urls=http://0.0.0.0:2381", "", "--listen-metrics-urls=http://0.0.0.0:2381", ""},
		{"--listen-metrics-urls http://a:23810", "", "--listen-metrics-urls http://a:23810," + health, ""},
	} {
		t.Setenv("ETCD_LISTEN_METRICS_URLS", c.metrics)
		args := strings.Fields(c.args)
		err := adaptComposeMember(args)
		metrics := os.Getenv("ETCD_LISTEN_METRICS_URLS")
		if err != nil || strings.Join(args, " ") != c.wantArgs || metrics != c.wantMetrics {
			t.Errorf("%s: got %s and %q; %v", c.args, args, metrics, err)
		}
	}
}
