package etcdflags_test

import (
	"strings"
	"testing"
)

func TestTLSSettingsWithWhichEtcdStarts(t *testing.T) {
	const client, peer = "--listen-client-urls=https://localhost:1 ", "--listen-peer-urls=https://localhost:2 "
	const clientFiles, peerFiles = "--cert-file=a --key-file=b ", "--peer-cert-file=a --peer-key-file=b "
	for _, c := range []struct{ args, warning string }{
		{args: client + clientFiles + "--client-crl-file=absent"}, // the gateway warns when it listens
		{args: client + clientFiles + "--auto-tls --self-signed-cert-validity=0"},
		{args: peer + peerFiles + "--peer-crl-file=absent", warning: "--peer-crl-file=absent"},
		{args: peer + peerFiles + "--peer-auto-tls --self-signed-cert-validity=0"},
		{args: peer + "--peer-auto-tls --peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b"},
	} {
		config, err := parse(t, nil, strings.Fields(c.args)...)
		if err != nil || !strings.Contains(strings.Join(config.Warnings, "\n"), c.warning) {
			t.Errorf("%s: error %v, warnings %q", c.args, err, config.Warnings)
		}
	}
}
