package gatewayd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// TLS is what etcd's flags say about clients' connections.
type TLS struct {
	// TLSInfo has the files and rules. All files are read again for each connection.
	transport.TLSInfo
	// Auto makes a certificate that is its own authority, when none is given. It
	// is kept in AutoDir, or for as long as the gateway runs if that is empty.
	Auto      bool
	AutoDir   string
	AutoYears uint
	// CipherSuites by name, and versions as TLS1.2 or TLS1.3; empty is Go's
	// choice.
	CipherSuites           []string
	MinVersion, MaxVersion string
}

// AddFlags declares the TLS flags of a client port, for both a separate gateway and a member.
func (t *TLS) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.CertFile, "cert-file", t.CertFile, "path of the TLS certificate presented to clients")
	fs.StringVar(&t.KeyFile, "key-file", t.KeyFile, "path of the private key for --cert-file")
	fs.StringVar(&t.TrustedCAFile, "trusted-ca-file", t.TrustedCAFile, "path of the CA certificates that verify client certificates; if set, every TLS client must present a certificate")
	fs.BoolVar(&t.ClientCertAuth, "client-cert-auth", t.ClientCertAuth, "require client certificates, and use a certificate's common name as the user name")
	fs.StringVar(&t.CRLFile, "client-crl-file", t.CRLFile, "path of the revocation list for client certificates, in PEM or DER format")
	fs.StringSliceVar(&t.AllowedCNs, "client-cert-allowed-cn", t.AllowedCNs, "comma-separated common names of which a client's certificate must have one; empty allows any name")
	fs.StringSliceVar(&t.AllowedHostnames, "client-cert-allowed-hostname", t.AllowedHostnames, "comma-separated host names of which a client's certificate must match at least one; empty allows any name")
	fs.BoolVar(&t.Auto, "auto-tls", t.Auto, "generate a self-signed certificate if --cert-file is not set")
	fs.UintVar(&t.AutoYears, "self-signed-cert-validity", t.AutoYears, "validity of generated self-signed certificates, in years")
	fs.StringSliceVar(&t.CipherSuites, "cipher-suites", t.CipherSuites, "comma-separated cipher suites allowed with TLS 1.2; empty uses Go's defaults")
	fs.StringVar(&t.MinVersion, "tls-min-version", t.MinVersion, "minimum TLS version: TLS1.2 or TLS1.3")
	fs.StringVar(&t.MaxVersion, "tls-max-version", t.MaxVersion, "maximum TLS version: TLS1.2 or TLS1.3; empty uses Go's default")
	settings.TLSVersion.Mark(fs, "tls-min-version", "tls-max-version")
}

// Validate parses the cipher suites and versions, and reports all invalid settings.
func (t *TLS) Validate() error {
	var all []error
	refuse := func(format string, args ...any) { all = append(all, fmt.Errorf(format, args...)) }
	// A stray comma must not admit the certificates that have no common name.
	t.AllowedCNs = slices.DeleteFunc(slices.Clone(t.AllowedCNs), func(name string) bool { return name == "" })
	var err error
	t.TLSInfo.CipherSuites, err = tlsutil.GetCipherSuites(t.CipherSuites)
	if err != nil {
		refuse("--cipher-suites=%s: %w", strings.Join(t.CipherSuites, ","), err)
	}
	t.TLSInfo.MinVersion, err = tlsutil.GetTLSVersion(t.MinVersion)
	if err != nil {
		refuse("--tls-min-version=%s: %w", t.MinVersion, err)
	}
	t.TLSInfo.MaxVersion, err = tlsutil.GetTLSVersion(t.MaxVersion)
	if err != nil {
		refuse("--tls-max-version=%s: %w", t.MaxVersion, err)
	}
	if t.TLSInfo.MaxVersion != 0 && t.TLSInfo.MinVersion > t.TLSInfo.MaxVersion {
		refuse("--tls-min-version=%s: must not be higher than --tls-max-version=%s", t.MinVersion, t.MaxVersion)
	}
	if t.MinVersion == "TLS1.3" && len(t.CipherSuites) > 0 {
		refuse("--cipher-suites=%s: cannot be configured when only TLS1.3 is enabled", strings.Join(t.CipherSuites, ","))
	}
	if (t.CertFile == "") != (t.KeyFile == "") {
		refuse("--cert-file=%s --key-file=%s: set both flags or neither", t.CertFile, t.KeyFile)
	}
	if t.Auto && t.CertFile == "" && t.AutoYears == 0 {
		refuse("--self-signed-cert-validity=0: use at least 1 year")
	}
	return errors.Join(all...)
}

// on tells whether there is, or will be, a certificate.
func (t *TLS) on() bool { return t.CertFile != "" || t.Auto }

// make makes the certificate that was not given.
func (t *TLS) make(hosts []string) (remove func() error, err error) {
	remove = func() error { return nil }
	if !t.Auto || !t.Empty() {
		return remove, nil
	}
	dir := t.AutoDir
	if dir == "" {
		dir, err = os.MkdirTemp("", "quartet-gatewayd-")
		if err != nil {
			return nil, err
		}
		remove = func() error { return os.RemoveAll(dir) }
	}
	made, err := trust.SelfCert(dir, hosts, t.AutoYears)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--auto-tls: %w", err), remove())
	}
	// The rules stay, the files are the new ones.
	t.CertFile, t.KeyFile = made.CertFile, made.KeyFile
	return remove, nil
}
