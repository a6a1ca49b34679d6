package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// ListenConfig describes the addresses of a gateway. ParseAddress defines their format.
type ListenConfig struct {
	// Clients serve gRPC. They also serve the HTTP API if ClientsHTTP is empty.
	Clients, ClientsHTTP, Metrics, Console []string
	// Listen opens one address.
	Listen func(kind socket.Kind, addr string) (net.Listener, error)

	// HasCertificate is true if TLS has a certificate, at the latest after MakeCertificate.
	HasCertificate bool
	TLS            *transport.TLSInfo
	// MakeCertificate may put a certificate for the given hosts into TLS. Closing the listeners calls remove.
	MakeCertificate func(hosts []string) (remove func() error, err error)

	// Budget limits the memory of the clients of all addresses together.
	Budget *flow.Budget
	Log    *slog.Logger
}

// Listeners are the open addresses of a gateway. They accept no connection before a Server or a standby runs on them.
type Listeners struct {
	all               []*endpoint
	budget            *flow.Budget
	removeCertificate func() error
}

// routes selects what an endpoint serves over HTTP.
type routes int

const (
	noRoutes routes = iota
	apiRoutes
	metricsRoutes
	consoleRoutes
)

// endpoint is one listening address.
type endpoint struct {
	net.Listener
	// secure and plain are both set if the address is given with https and with http.
	secure, plain bool
	grpc          bool
	routes        routes
	kind          socket.Kind
	port          *listener.Port
	// files is nil without TLS.
	files *trust.Port
	// accepted is nil until the port runs. It waits until the listener is closed, and returns the port's error.
	accepted func() error
}

// Listen opens every address of c.
func Listen(c ListenConfig) (*Listeners, error) {
	l := &Listeners{budget: c.Budget}
	err := l.open(c)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Budget returns the account of the clients' memory.
func (l *Listeners) Budget() *flow.Budget { return l.budget }

func (l *Listeners) open(c ListenConfig) (err error) {
	clients := endpoint{grpc: true}
	if len(c.ClientsHTTP) == 0 {
		clients.routes = apiRoutes
	}
	var hosts []string
	for _, group := range []struct {
		addrs []string
		like  endpoint
	}{
		{c.Clients, clients}, {c.ClientsHTTP, endpoint{routes: apiRoutes}},
		{c.Metrics, endpoint{routes: metricsRoutes}}, {c.Console, endpoint{routes: consoleRoutes}},
	} {
		opened, err := l.openGroup(c, group.addrs, group.like)
		if err != nil {
			return err
		}
		hosts = append(hosts, opened...)
	}
	if !slices.ContainsFunc(l.all, func(e *endpoint) bool { return e.secure }) {
		trust.WarnUnused(c.Log, *c.TLS, "no client address uses TLS, which needs --cert-file and an https URL")
	}
	l.removeCertificate, err = c.MakeCertificate(hosts)
	if err != nil {
		return err
	}
	for _, e := range l.all {
		err = e.createPort(c.TLS, l.budget, c.Log)
		if err != nil {
			return err
		}
	}
	return nil
}

// openGroup adds a copy of like for each distinct address, and returns these addresses.
func (l *Listeners) openGroup(c ListenConfig, addrs []string, like endpoint) (hosts []string, err error) {
	kind := socket.Client
	if like.routes == metricsRoutes {
		kind = socket.Metrics
	}
	opened := make(map[string]*endpoint)
	for _, s := range addrs {
		addr, secure, err := ParseAddress(s, c.HasCertificate)
		if err != nil {
			return nil, err
		}
		e := opened[addr]
		if e == nil || strings.HasSuffix(addr, ":0") { // port 0 is a different port each time
			e = new(like)
			e.kind = kind
			e.Listener, err = c.Listen(kind, addr)
			if err != nil {
				return nil, err
			}
			opened[addr] = e
			l.all = append(l.all, e)
			hosts = append(hosts, addr)
		}
		e.secure, e.plain = e.secure || secure, e.plain || !secure
		switch {
		case secure || e.routes == metricsRoutes:
		case c.TLS.ClientCertAuth || c.TLS.TrustedCAFile != "" || len(c.TLS.AllowedCNs)+len(c.TLS.AllowedHostnames) > 0:
			c.Log.Warn("client certificates are not checked on this address because it does not use TLS; use an https URL", "addr", s)
		case !daemon.OnlyHere(e.Addr()):
			c.Log.Warn("listening on a non-loopback address without TLS; set --cert-file and --key-file", "addr", e.Addr().String())
		}
	}
	return hosts, nil
}

// Close closes the listeners, and waits for their ports.
func (l *Listeners) Close() error {
	var all []error
	for _, e := range l.all {
		e.files.Close()
		err := e.Close()
		if !errors.Is(err, net.ErrClosed) {
			all = append(all, err)
		}
		if e.accepted != nil {
			_ = e.accepted() // the error says that the listener is closed
		}
	}
	if l.removeCertificate != nil {
		all = append(all, l.removeCertificate())
	}
	return errors.Join(all...)
}

// First returns the first address for clients, and whether it uses TLS.
func (l *Listeners) First() (addr net.Addr, secure bool) { return l.all[0].Addr(), l.all[0].secure }

// GRPC returns the addresses that serve gRPC, and the URLs at which other machines reach them.
func (l *Listeners) GRPC() (addrs, urls []string) {
	for _, e := range l.all {
		if e.grpc {
			addrs = append(addrs, e.Addr().String())
			urls = append(urls, e.url())
		}
	}
	return addrs, urls
}

// ClientConns returns the number of connections to the etcd API.
func (l *Listeners) ClientConns() (n int64) {
	for _, e := range l.all {
		if e.grpc || e.routes == apiRoutes {
			n += int64(socket.OpenConns(e.Listener))
		}
	}
	return n
}

// createPort creates the port, and closes the lines of the protocols that the endpoint does not serve.
func (e *endpoint) createPort(t *transport.TLSInfo, budget *flow.Budget, log *slog.Logger) (err error) {
	config := listener.Config{Plain: e.plain, Log: log}
	if e.secure {
		e.files, err = trust.OpenPort(e.kind, *t, log)
		if err != nil {
			return fmt.Errorf("load the client TLS files: %w", err)
		}
		config.TLS = e.files.Config
		config.CAs = e.files.CAs
		config.Record = e.files.Record
		config.Acceptance = e.files.Acceptance
	}
	e.port = listener.New(budget.Listener(e.Listener), config)
	if !e.grpc {
		e.port.GRPC.Close()
	}
	if e.routes == noRoutes {
		e.port.HTTP.Close()
	}
	return nil
}

// sharesTLS reports whether the endpoint serves both gRPC and HTTP over TLS.
func (e *endpoint) sharesTLS() bool { return e.secure && e.grpc && e.routes != noRoutes }

// accept starts the port, unless it runs already. Closing the listener stops the port.
func (e *endpoint) accept() {
	if e.accepted == nil {
		ended := make(chan error, 1)
		go func() { ended <- e.port.Run(context.Background()) }()
		e.accepted = sync.OnceValue(func() error { return <-ended })
	}
}
