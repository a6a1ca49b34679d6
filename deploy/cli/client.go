package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// askMax bounds one call to the cluster.
const askMax = 10 * time.Second

// clientFlags are how a tool reaches a cluster. They are named as etcdctl's.
type clientFlags struct {
	endpoints []string
	tls       transport.TLSInfo
	user      string
	fs        *pflag.FlagSet
}

// clientVariables stand in for flags that are not given, and keep a password out of the
// list of processes.
var clientVariables = map[string]string{
	"endpoints": "QUARTET_ENDPOINTS", "cacert": "QUARTET_CACERT", "cert": "QUARTET_CERT", "key": "QUARTET_KEY", "user": "QUARTET_USER",
}

// hasDefaultEndpoint is the annotation by which checkDefaultEndpoint recognizes the --endpoints of clientFlags.
const hasDefaultEndpoint = "default-endpoint"

// addClientFlags adds the flags with which a command reaches a cluster.
func addClientFlags(fs *pflag.FlagSet) *clientFlags {
	f := &clientFlags{}
	fs.StringSliceVar(&f.endpoints, "endpoints", []string{defaultEndpoint}, "comma-separated client addresses of the cluster")
	_ = fs.SetAnnotation("endpoints", hasDefaultEndpoint, []string{defaultEndpoint}) // the flag exists
	settings.Address.Mark(fs, "endpoints")
	fs.StringVar(&f.tls.TrustedCAFile, "cacert", "", "CA certificates that the server's certificate is verified against")
	fs.StringVar(&f.tls.CertFile, "cert", "", "client certificate for TLS")
	fs.StringVar(&f.tls.KeyFile, "key", "", "private key of --cert")
	fs.StringVar(&f.user, "user", "", "user to authenticate as: name:password, or only the name to be prompted for the password")
	f.fs = fs
	for name, variable := range clientVariables {
		fs.Lookup(name).Usage += " ($" + variable + ")"
	}
	return f
}

// ignoredVariable is the annotation of a client flag that has no value although etcdctl's variable for it is set.
const ignoredVariable = "ignored-variable"

// config returns the configuration of a client that connects at its first call. It reads clientVariables. It only notes
// etcdctl's variables for withIgnoredVariables, because they may be meant for another cluster.
func (f *clientFlags) config() (clientv3.Config, error) {
	for name, variable := range clientVariables {
		if value := os.Getenv(variable); value != "" && !f.fs.Changed(name) {
			if err := f.fs.Set(name, value); err != nil {
				return clientv3.Config{}, fmt.Errorf("%s: %w", variable, err)
			}
		}
		if ignored := "ETCDCTL_" + strings.ToUpper(name); os.Getenv(ignored) != "" && !f.fs.Changed(name) {
			_ = f.fs.SetAnnotation(name, ignoredVariable, []string{ignored}) // the flag exists
		}
	}
	c := clientv3.Config{Endpoints: f.endpoints, DialTimeout: askMax, Logger: zap.NewNop()}
	if len(f.endpoints) == 0 {
		return c, errors.New("--endpoints is empty: specify at least one client address")
	}
	if (f.tls.CertFile == "") != (f.tls.KeyFile == "") {
		return c, fmt.Errorf("--cert=%s and --key=%s: set both flags or neither", f.tls.CertFile, f.tls.KeyFile)
	}
	if f.tls.TrustedCAFile != "" || f.tls.CertFile != "" || strings.HasPrefix(f.endpoints[0], "https://") {
		t, _, err := trust.ClientConfig(f.tls, slog.Default())
		if err != nil {
			return c, fmt.Errorf("--cacert=%s --cert=%s --key=%s: %w", f.tls.TrustedCAFile, f.tls.CertFile, f.tls.KeyFile, err)
		}
		c.TLS = t
	}
	if isPlaintext(f.endpoints[0]) { // the client takes the scheme of the first endpoint for all
		trust.WarnUnused(slog.Default(), f.tls, "the first endpoint begins with http://, which disables TLS")
	}
	if f.user != "" {
		name, password, ok := strings.Cut(f.user, ":")
		if !ok {
			return c, fmt.Errorf("--user=%s: use the form name:password; only --user on a terminal prompts for the password", f.user)
		}
		c.Username, c.Password = name, password
	}
	return c, nil
}

func isPlaintext(endpoint string) bool {
	return strings.HasPrefix(strings.ToLower(endpoint), "http://")
}

// reloadCAs makes the clients of c read --cacert for each connection. The option overrides the scheme of every
// endpoint, so a list with a plaintext endpoint keeps the CAs of the start. So does a pipe, which can be read only once.
func (f *clientFlags) reloadCAs(c *clientv3.Config, log *slog.Logger) {
	if file, err := os.Stat(f.tls.TrustedCAFile); err == nil && !file.Mode().IsRegular() {
		return
	}
	cas := trust.NewCAs(f.tls.TrustedCAFile, log)
	if cas != nil && !slices.ContainsFunc(c.Endpoints, isPlaintext) {
		c.DialOptions = append(c.DialOptions, grpc.WithTransportCredentials(cas.ClientCredentials(c.TLS)))
	}
}

// connect returns a client for the flags, which the caller must close.
func (f *clientFlags) connect() (*clientv3.Client, error) {
	c, err := f.config()
	if err != nil {
		return nil, err
	}
	return dialCluster(c)
}

// dialCluster returns a client, which the caller must close. It fails with the reasons if only members that wait for
// a Raft log are running.
func dialCluster(c clientv3.Config) (*clientv3.Client, error) {
	if err := checkWaiting(c); err != nil {
		return nil, err
	}
	client, err := newClient(c)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", strings.Join(c.Endpoints, ","), explainOutage(c, err))
	}
	return client, nil
}

// newClient is clientv3.New for a client whose errors keep the cause of a failed connection.
func newClient(c clientv3.Config) (*clientv3.Client, error) {
	c.DialOptions = append(slices.Clip(c.DialOptions), grpc.WithChainUnaryInterceptor(keepConnectionError))
	return clientv3.New(c)
}
