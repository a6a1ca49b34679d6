package trust

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// ClientConfig returns etcd's configuration with the CAs of this moment and the revocation check. CAs.Apply updates
// the CAs. Errors and warnings name the file and the cause.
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
	checkPairs := func(err error) error {
		return errors.Join(err, CheckPEM(info.CertFile), CheckPEM(info.KeyFile), CheckPEM(info.ClientCertFile), CheckPEM(info.ClientKeyFile))
	}
	var cas *CAs
	if !isPipe(info.TrustedCAFile) {
		cas = NewCAs(info.TrustedCAFile, log)
	}
	config, err := load()
	if err != nil {
		return nil, nil, fmt.Errorf("%q: %w", filesOf(info), checkPairs(err))
	}
	Warn(log, info.CertFile, checkPairs(nil))
	reload := config.GetCertificate
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		pair, err := reload(hello)
		Warn(log, info.CertFile, checkPairs(err))
		return pair, err
	}
	if info.CRLFile != "" {
		config.VerifyConnection = func(s tls.ConnectionState) error { return checkRevoked(info.CRLFile, s.PeerCertificates, cas, log) }
		_ = checkRevoked(info.CRLFile, nil, cas, log) // logs the file's problems before the first handshake
	}
	return cas.Apply(config), cas, nil
}

func filesOf(info transport.TLSInfo) []string {
	all := []string{info.CertFile, info.KeyFile, info.ClientCertFile, info.ClientKeyFile, info.TrustedCAFile, info.CRLFile}
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}
