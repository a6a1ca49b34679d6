package trust

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"os"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// inUse lists the certificates of the process.
var inUse = struct {
	sync.Mutex
	files map[string]bool
	// servers has the expiry of each server's chain at the last handshake.
	servers map[string]int64
}{files: map[string]bool{}, servers: map[string]int64{}}

// Track adds the certificate files and the CA file of info to Expiries, except a certificate of SelfCert.
func Track(info transport.TLSInfo) {
	inUse.Lock()
	defer inUse.Unlock()
	for _, path := range []string{info.CertFile, info.ClientCertFile, info.TrustedCAFile} {
		if path != "" && !isGenerated(path) {
			inUse.files[path] = true
		}
	}
}

// TrackServer returns a function for tls.Config.VerifyConnection that adds the server's chain to Expiries.
// It is meant for a server that cannot report its own certificates, and accepts every connection.
func TrackServer(name string) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		inUse.Lock()
		defer inUse.Unlock()
		delete(inUse.servers, name)
		for _, cert := range state.PeerCertificates {
			keepEarliest(inUse.servers, name, cert)
		}
		return nil
	}
}

// Expiries returns the Unix time at which the first certificate of each tracked file or server expires. It reads the
// files again, as a handshake does. It omits pipes and unreadable files.
func Expiries() map[string]int64 {
	inUse.Lock()
	files := maps.Clone(inUse.files)
	all := maps.Clone(inUse.servers)
	inUse.Unlock()
	for path := range files {
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		for _, cert := range ReadCertificates(path) {
			keepEarliest(all, strings.ToValidUTF8(path, "?"), cert) // labels and messages must be UTF-8
		}
	}
	return all
}

func keepEarliest(expiries map[string]int64, name string, cert *x509.Certificate) {
	known, ok := expiries[name]
	if !ok || cert.NotAfter.Unix() < known {
		expiries[name] = cert.NotAfter.Unix()
	}
}
