package dial

import (
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Route describes how to reach the daemons of one member.
type Route struct {
	Member uint64
	// Local is set for the member of this process.
	Local bool
	// Addresses are the addresses under which callers dial the member.
	Addresses []string
	// URLs are the member's peer URLs.
	URLs []string
	// Separate lists the addresses of daemons that do not listen on URLs. They are dialed directly, with
	// TLS if any of URLs requires it.
	Separate []string
}

// Router is told by consensusd where the members are. Its methods do not block.
type Router interface {
	// SetRoute adds or updates a route. If two members have the same address, the later call wins.
	SetRoute(Route)
	// Redial reports that the server behind the connections to a member refused to be that member.
	Redial(member uint64)
}

// Peers is a Dialer and Router for a member whose daemons all listen on its peer URLs. It
// uses an address only to find the member, and then connects to any of that member's peer URLs with
// the URL's scheme. It refuses an address without a route, because the scheme would be a guess.
type Peers struct {
	tls *peerTLS
	log *slog.Logger

	mu struct {
		sync.Mutex
		local     grpc.ClientConnInterface
		links     map[string]*link // by member ID, or by the URLs for DialURLs and Route.Separate
		addresses map[string]*link // nil for the local member
		closed    bool
	}
}

// NewPeers returns Peers without routes. It uses info for https and unixs URLs, and logs failed TLS
// handshakes to log.
func NewPeers(info transport.TLSInfo, log *slog.Logger) *Peers {
	p := &Peers{tls: newPeerTLS(info, log), log: log}
	p.mu.links, p.mu.addresses = make(map[string]*link), make(map[string]*link)
	return p
}

// SetLocal sets the connection that Dial returns for the addresses of the local member.
func (p *Peers) SetLocal(conn grpc.ClientConnInterface) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.local = conn
}

// SetRoute implements Router. As in etcd, an established connection outlives a change of the URLs,
// so a member stays reachable between `member update` and its restart. The member's former
// addresses stay valid for callers whose view of the membership is behind.
func (p *Peers) SetRoute(r Route) {
	if len(r.URLs) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var l *link
	if !r.Local {
		l = p.linkLocked(memberKey(r.Member), r.URLs)
	}
	for _, addr := range r.Addresses {
		p.mu.addresses[addr] = l
	}
	for _, addr := range r.Separate {
		u := addressURL(addr, slices.ContainsFunc(r.URLs, requiresTLS))
		p.mu.addresses[addr] = p.linkLocked(u, []string{u})
	}
}

func requiresTLS(u string) bool {
	return !strings.HasPrefix(u, "http:") && !strings.HasPrefix(u, "unix:")
}

// addressURL returns the URL of host:port or unix:path.
func addressURL(addr string, secure bool) string {
	scheme := "http"
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		scheme, addr = "unix", path
	}
	if secure {
		scheme += "s"
	}
	return scheme + "://" + addr
}

// Redial implements Router. It moves the member's connections to another URL, if there is one.
func (p *Peers) Redial(member uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.mu.links[memberKey(member)]; l != nil {
		l.redial()
	}
}

// Dial implements Dialer.
func (p *Peers) Dial(addr string, class Class) (grpc.ClientConnInterface, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch l, known := p.mu.addresses[addr]; {
	case p.mu.closed:
		return nil, errClosed
	case l != nil:
		return l.conn(class)
	case known && p.mu.local != nil:
		return p.mu.local, nil
	}
	return nil, status.Errorf(codes.Unavailable, "no known member has the address %s", addr)
}

// DialURLs returns a connection to the server at any of the given peer URLs.
func (p *Peers) DialURLs(urls []string, class Class) (grpc.ClientConnInterface, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closed {
		return nil, errClosed
	}
	if len(urls) == 0 {
		return nil, errors.New("dial: no peer URL")
	}
	return p.linkLocked(strings.Join(urls, ","), urls).conn(class)
}

// Close closes every connection. Dial and DialURLs fail afterwards.
func (p *Peers) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.closed = true
	var all []error
	for _, l := range p.mu.links {
		all = append(all, l.close())
	}
	return errors.Join(all...)
}

func (p *Peers) linkLocked(key string, urls []string) *link {
	l := p.mu.links[key]
	if l == nil {
		l = newLink(p.tls, p.log)
		p.mu.links[key] = l
	}
	l.setURLs(urls)
	return l
}

func memberKey(member uint64) string { return strconv.FormatUint(member, 16) }
