package gatewayd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/socket"
	"github.com/quartet-kv/quartet/services/trust"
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

// addFlags adds etcd's flags.
func (t *TLS) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.CertFile, "cert-file", t.CertFile, "path of the TLS certificate presented to clients")
	fs.StringVar(&t.KeyFile, "key-file", t.KeyFile, "path of the private key for --cert-file")
	fs.StringVar(&t.TrustedCAFile, "trusted-ca-file", t.TrustedCAFile, "path of the CA certificates that verify client certificates; if set, every TLS client must present a certificate")
	fs.BoolVar(&t.ClientCertAuth, "client-cert-auth", t.ClientCertAuth, "require client certificates, and use a certificate's common name as the user name")
	fs.StringVar(&t.CRLFile, "client-crl-file", t.CRLFile, "path of the revocation list for client certificates, in DER format")
	fs.StringSliceVar(&t.AllowedHostnames, "client-cert-allowed-hostname", t.AllowedHostnames, "host names of which a client's certificate must match at least one; empty allows any name")
	fs.BoolVar(&t.Auto, "auto-tls", t.Auto, "generate a self-signed certificate if --cert-file is not set")
	fs.UintVar(&t.AutoYears, "self-signed-cert-validity", t.AutoYears, "validity of the certificate that --auto-tls generates, in years")
	fs.StringSliceVar(&t.CipherSuites, "cipher-suites", t.CipherSuites, "cipher suites allowed with TLS 1.2; empty uses Go's defaults")
	fs.StringVar(&t.MinVersion, "tls-min-version", t.MinVersion, "minimum TLS version: TLS1.2 or TLS1.3")
	fs.StringVar(&t.MaxVersion, "tls-max-version", t.MaxVersion, "maximum TLS version: TLS1.2 or TLS1.3; empty uses Go's default")
}

// Validate reads the names, and reports every violation at once.
func (t *TLS) Validate() error {
	var all []error
	refuse := func(format string, args ...any) { all = append(all, fmt.Errorf(format, args...)) }
	var err error
	if t.TLSInfo.CipherSuites, err = tlsutil.GetCipherSuites(t.CipherSuites); err != nil {
		refuse("--cipher-suites=%s: %w", strings.Join(t.CipherSuites, ","), err)
	}
	if t.TLSInfo.MinVersion, err = tlsutil.GetTLSVersion(t.MinVersion); err != nil {
		refuse("--tls-min-version=%s: %w", t.MinVersion, err)
	}
	if t.TLSInfo.MaxVersion, err = tlsutil.GetTLSVersion(t.MaxVersion); err != nil {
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
	if !t.Auto || !t.TLSInfo.Empty() {
		return remove, nil
	}
	dir := t.AutoDir
	if dir == "" {
		if dir, err = os.MkdirTemp("", "quartet-gatewayd-"); err != nil {
			return nil, err
		}
		remove = func() error { return os.RemoveAll(dir) }
	}
	made, err := transport.SelfCert(zap.NewNop(), dir, hosts, t.AutoYears)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--auto-tls: %w", err), remove())
	}
	// The rules stay, the files are the new ones.
	t.CertFile, t.KeyFile = made.CertFile, made.KeyFile
	return remove, nil
}

// front is one listening address.
type front struct {
	net.Listener
	// secure and plain are both set if the address is given with https and with http.
	secure, plain bool
	grpc          bool
	http          bool
	// metrics: http is about metrics and health alone.
	metrics bool
	// console: http is the page.
	console bool
	port    *listener.Port
	web     *http.Server // nil without http
	server  *grpc.Server // nil without grpc
	calls   net.Listener // for server
	// unfinished is shared by all listeners of the gateway.
	unfinished *flow.Unfinished
	// accepted is nil until the port runs. It waits until the listener is closed, and returns the port's error.
	accepted func() error
}

// sharesTLS reports whether the listener serves both gRPC and HTTP over TLS.
func (f *front) sharesTLS() bool { return f.secure && f.grpc && f.http }

// clientConns returns the number of connections to the etcd API.
func clientConns(fronts []*front) (n int64) {
	for _, f := range fronts {
		if !f.metrics && !f.console {
			n += int64(socket.OpenConns(f.Listener))
		}
	}
	return n
}

// accept starts the port, unless it runs already. Closing the listener stops the port.
func (f *front) accept() {
	if f.accepted == nil {
		ended := make(chan error, 1)
		go func() { ended <- f.port.Run(context.Background()) }()
		f.accepted = sync.OnceValue(func() error { return <-ended })
	}
}

// url is where clients reach the front. One that listens on every address is
// named by the first that others can reach.
func (f *front) url() string {
	scheme := "http"
	unix := f.Addr().Network() == "unix"
	if unix {
		scheme = "unix"
	}
	if f.secure {
		scheme += "s"
	}
	addr := f.Addr().String()
	if tcp, ok := f.Addr().(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		if ip := hostIP(); ip != nil {
			addr = (&net.TCPAddr{IP: ip, Port: tcp.Port}).String()
		}
	}
	return scheme + "://" + addr
}

// hostIP is an address of this machine that others can reach, if it has one.
func hostIP() net.IP {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var found net.IP
	for _, a := range addrs {
		ip, ok := a.(*net.IPNet)
		if ok && ip.IP.IsGlobalUnicast() && (found == nil || found.To4() == nil && ip.IP.To4() != nil) {
			found = ip.IP
		}
	}
	return found
}

// open creates the port, and closes the lines of the protocols that the listener does not serve.
func (f *front) open(t *TLS, unfinished *flow.Unfinished, log *slog.Logger) error {
	config := listener.Config{Plain: f.plain, Log: log}
	if f.secure {
		var err error
		if config.TLS, err = t.ServerConfig(); err != nil {
			return fmt.Errorf("load the client TLS files: %w", err)
		}
		t.ConfigureCRLVerification(config.TLS)
		config.CAs = trust.NewCAs(t.TrustedCAFile, log)
	}
	f.port, f.unfinished = listener.New(unfinished.Listener(f.Listener), config), unfinished
	if !f.grpc {
		f.port.GRPC.Close()
	}
	if !f.http {
		f.port.HTTP.Close()
	}
	return nil
}

// listenAddress splits what a user gives as an address: host:port, unix:path or a
// URL. Only a URL says whether there is TLS; else the certificate does.
func listenAddress(s string, certificate bool) (addr string, secure bool, err error) {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return s, certificate, nil
	}
	switch scheme {
	case "http", "https":
		u, err := url.Parse(s)
		if err != nil {
			return "", false, err
		}
		addr = u.Host
	case "unix", "unixs":
		addr = "unix:" + rest
	default:
		return "", false, errors.New("URL scheme must be http, https, unix, or unixs")
	}
	secure = strings.HasSuffix(scheme, "s")
	if secure && !certificate {
		return "", false, errors.New("TLS key/cert (--cert-file, --key-file) must be provided for a client URL with HTTPS scheme")
	}
	return addr, secure, nil
}

// unfinishedBytesMax returns the limit of flow.Unfinished.
func (c *Config) unfinishedBytesMax() int64 {
	const withoutBudget = 4 << 30
	return cmp.Or(c.UnfinishedBytesMax, c.MemoryBudget/2, withoutBudget)
}

// listen opens every address of the configuration.
func (g *Gatewayd) listen() error {
	err := daemon.CheckRevocations("client-crl-file", g.config.TLS.CRLFile)
	if err != nil {
		g.log.Warn("reading the revocation list failed; every client certificate is rejected until the file is valid", "err", err)
	}
	var hosts []string
	open := func(addrs []string, f front) error {
		opened := make(map[string]*front)
		for _, s := range addrs {
			addr, secure, err := listenAddress(s, g.config.TLS.on())
			if err != nil {
				return err
			}
			kind := socket.Client
			if f.metrics {
				kind = socket.Metrics
			}
			one := opened[addr]
			if one == nil || strings.HasSuffix(addr, ":0") { // port 0 is a different port each time
				one = new(f)
				if one.Listener, err = g.listenAt(kind, addr); err != nil {
					return err
				}
				opened[addr] = one
				g.fronts = append(g.fronts, one)
				hosts = append(hosts, addr)
			}
			one.secure, one.plain = one.secure || secure, one.plain || !secure
			switch {
			case secure || f.metrics:
			case g.config.TLS.ClientCertAuth || g.config.TLS.TrustedCAFile != "":
				g.log.Warn("client certificates are not checked on this address because it does not use TLS; use an https URL", "addr", s)
			case !daemon.OnlyHere(one.Addr()):
				g.log.Warn("listening on a non-loopback address without TLS; set --cert-file and --key-file", "addr", one.Addr().String())
			}
		}
		return nil
	}
	split := len(g.config.ClientHTTPListen) > 0
	err = open(g.config.ClientListen, front{grpc: true, http: !split})
	if err == nil {
		err = open(g.config.ClientHTTPListen, front{http: true})
	}
	if err == nil {
		err = open(g.config.MetricsListen, front{http: true, metrics: true})
	}
	if err == nil {
		err = open(g.config.ConsoleListen, front{http: true, console: true})
	}
	if err == nil {
		g.removeCert, err = g.config.TLS.make(hosts)
	}
	unfinished := &flow.Unfinished{BytesMax: g.config.unfinishedBytesMax(), Log: g.log}
	for _, f := range g.fronts {
		if err == nil {
			err = f.open(&g.config.TLS, unfinished, g.log)
		}
	}
	if err != nil {
		return errors.Join(err, g.close())
	}
	return nil
}

func (g *Gatewayd) listenAt(kind socket.Kind, addr string) (net.Listener, error) {
	if g.deps.Network != nil {
		return g.deps.Network.Listen(addr)
	}
	return daemon.ListenFor(kind, addr, g.log)
}

func (g *Gatewayd) close() error {
	var all []error
	for _, f := range g.fronts {
		if err := f.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			all = append(all, err)
		}
		if f.accepted != nil {
			_ = f.accepted() // the error says that the listener is closed
		}
	}
	if g.removeCert != nil {
		all = append(all, g.removeCert())
	}
	return errors.Join(all...)
}
