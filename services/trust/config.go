package trust

//lint:file-ignore SA1019 Programs that embed a daemon can set the deprecated fields of TLSInfo.

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// ClientConfig is like info.ClientConfig with its revocation check, but reads more forms of files, and logs those
// that etcd would skip. The configuration has the CAs of this moment; CAs.Apply updates them.
func ClientConfig(info transport.TLSInfo, log *slog.Logger) (*tls.Config, *CAs, error) {
	cas := NewCAs(info.TrustedCAFile, log)
	// Only etcd's method sees whether the certificate is generated. It reads no file here, so it cannot fail.
	bare := info
	bare.CertFile = ""
	bare.KeyFile = ""
	bare.TrustedCAFile = ""
	bare.EmptyCN = false
	config, _ := bare.ClientConfig()
	if cas != nil {
		config.RootCAs = cas.bundle.pool
		config.ClientCAs = cas.bundle.pool
	}
	if cas != nil && cas.firstErr != nil {
		_, err := tlsutil.NewCertPool([]string{cas.path})
		if err != nil { // etcd refuses this file too
			return nil, nil, fmt.Errorf("%s: %w", cas.path, cas.firstErr)
		}
	}
	if info.CRLFile != "" {
		config.VerifyConnection = (&revocations{path: info.CRLFile, cas: cas, log: log}).verify
		_ = config.VerifyConnection(tls.ConnectionState{}) // logs the file's problems before the first handshake
	}
	if info.Empty() {
		return config, cas, nil
	}
	config.MinVersion = cmp.Or(info.MinVersion, tls.VersionTLS12)
	config.MaxVersion = info.MaxVersion
	config.CipherSuites = append(config.CipherSuites, info.CipherSuites...) // only nil selects Go's defaults
	config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return loadPair(info.CertFile, info.KeyFile, log)
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if info.ClientCertFile == "" && info.ClientKeyFile == "" {
			return config.GetCertificate(nil)
		}
		return loadPair(info.ClientCertFile, info.ClientKeyFile, log)
	}
	_, serverErr := config.GetCertificate(nil)
	_, clientErr := config.GetClientCertificate(nil)
	return config, cas, cmp.Or(serverErr, clientErr, restrictNames(config, info))
}

// ServerConfig is ClientConfig for a listener. As in etcd, a CA file makes client certificates mandatory.
func ServerConfig(info transport.TLSInfo, log *slog.Logger) (*tls.Config, *CAs, error) {
	config, cas, err := ClientConfig(info, log)
	if err != nil || info.Empty() {
		return nil, nil, cmp.Or(err, errors.New("a TLS listener needs a certificate and a key"))
	}
	config.NextProtos = []string{"h2"}
	if cas != nil || info.ClientCertAuth {
		config.ClientAuth = tls.RequireAndVerifyClientCert
	} else if info.CRLFile != "" || config.VerifyPeerCertificate != nil {
		log.Warn("the revocation list and the allowed names have no effect on callers, because a listener without a trusted CA file requests no certificate",
			"crl", info.CRLFile, "names", slices.Concat(info.AllowedCNs, info.AllowedHostnames))
	}
	return config, cas, nil
}

// loadPair reads a certificate chain and its key. As in etcd, a damaged block is no error if the rest forms a pair.
func loadPair(certFile, keyFile string, log *slog.Logger) (*tls.Certificate, error) {
	cert, certErr := readPEM(certFile, "CERTIFICATE")
	key, keyErr := readPEM(keyFile, "PRIVATE KEY")
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, cmp.Or(certErr, keyErr, fmt.Errorf("%s and %s: %w", certFile, keyFile, err))
	}
	Warn(log, certFile, certErr)
	Warn(log, keyFile, keyErr)
	return &pair, nil
}

func readPEM(path, derType string) ([]byte, error) {
	if path == "" {
		return nil, errors.New("a certificate and its key must be set together")
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := PEM(content, derType)
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return text, err
}

// restrictNames makes config accept only certificates with one of the allowed names, if info lists any.
func restrictNames(config *tls.Config, info transport.TLSInfo) error {
	names := withName(info.AllowedCNs, info.AllowedCN)
	hosts := withName(info.AllowedHostnames, info.AllowedHostname)
	if len(names) > 0 && len(hosts) > 0 {
		return errors.New("allowed common names and allowed host names are mutually exclusive")
	}
	if len(names)+len(hosts) > 0 {
		config.VerifyPeerCertificate = func(_ [][]byte, chains [][]*x509.Certificate) error {
			covered := func(host string) bool { return chains[0][0].VerifyHostname(host) == nil }
			if len(chains) > 0 && (slices.Contains(names, chains[0][0].Subject.CommonName) || slices.ContainsFunc(hosts, covered)) {
				return nil
			}
			return errors.New("client certificate authentication failed")
		}
	}
	return nil
}

func withName(names []string, name string) []string {
	if name == "" {
		return names
	}
	return append([]string{name}, names...)
}
