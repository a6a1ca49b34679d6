package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// ClientConfig returns etcd's configuration with the CAs of this moment and the revocation check. CAs.Apply updates
// the CAs. After a failed renewal, it presents the last good key pair. Errors and warnings name the file and the cause.
func ClientConfig(info transport.TLSInfo, log *slog.Logger) (*tls.Config, *CAs, error) {
	return configure(info, info.ClientConfig, log)
}

// ServerConfig is ClientConfig for a listener.
func ServerConfig(info transport.TLSInfo, log *slog.Logger) (*tls.Config, *CAs, error) {
	config, cas, err := configure(info, info.ServerConfig, log)
	if err == nil && config.ClientAuth == tls.NoClientCert && (info.CRLFile != "" || config.VerifyPeerCertificate != nil) {
		log.Warn("the revocation list and the allowed names have no effect on callers, because a listener without a trusted CA file requests no certificate",
			"crl", info.CRLFile, "names", slices.Concat(info.AllowedCNs, info.AllowedHostnames))
	}
	return config, cas, err
}

func configure(info transport.TLSInfo, load func() (*tls.Config, error), log *slog.Logger) (*tls.Config, *CAs, error) {
	var cas *CAs
	if !isPipe(info.TrustedCAFile) {
		cas = NewCAs(info.TrustedCAFile, log)
	}
	config, err := load()
	if err != nil {
		err = errors.Join(err, CheckPEM(info.CertFile), CheckPEM(info.KeyFile), CheckPEM(info.ClientCertFile), CheckPEM(info.ClientKeyFile))
		return nil, nil, fmt.Errorf("%q: %w", filesOf(info), err)
	}
	if !info.Empty() {
		server := serverPair(info)
		client := clientPair(info)
		for _, files := range slices.Compact([]pairFiles{server, client}) {
			if !files.piped() {
				_, _ = files.present(cas, log) // keeps the first pair, and logs its problems
			}
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return client.present(cas, log) }
		config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			// An error here reaches the caller as "internal error". Later, the alert would blame the caller's certificate.
			err := checkGuards(info, cas)
			if err != nil {
				return nil, err
			}
			return server.present(cas, log)
		}
	}
	if info.CRLFile != "" {
		config.VerifyConnection = func(s tls.ConnectionState) error { return checkRevoked(info.CRLFile, s.PeerCertificates, cas, log) }
		_ = checkRevoked(info.CRLFile, nil, cas, log) // logs the file's problems before the first handshake
	}
	return cas.Apply(config), cas, nil
}

// checkGuards returns an error if the CA file or the revocation list makes a listener reject every caller.
func checkGuards(info transport.TLSInfo, cas *CAs) error {
	valid := func(ca *x509.Certificate) bool { return checkDates(ca, nil) == nil }
	if cas != nil && !slices.ContainsFunc(cas.current().certs, valid) {
		return fmt.Errorf("%s has no CA certificate that is valid now", cas.path)
	}
	if info.CRLFile == "" || (info.TrustedCAFile == "" && !info.ClientCertAuth) {
		return nil
	}
	_, err := loadRevocations(info.CRLFile)
	return err
}

func filesOf(info transport.TLSInfo) []string {
	all := []string{info.CertFile, info.KeyFile, info.ClientCertFile, info.ClientKeyFile, info.TrustedCAFile, info.CRLFile}
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}
