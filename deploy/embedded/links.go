package embedded

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

var errUnreachable = status.Error(codes.Unavailable, "the member is stopped or isolated")

// links is the dial.Dialer of one member. It has a link to every member, by name.
type links map[string]*link

func newLinks(members int) links {
	l := links{}
	for i := range members {
		l[memberName(i)] = new(link)
	}
	return l
}

// Dial implements dial.Dialer. A member that a client has added is never reachable.
func (l links) Dial(addr string, _ dial.Class) (grpc.ClientConnInterface, error) {
	if known := l[addr]; known != nil {
		return known, nil
	}
	return new(link), nil
}

// link has its own server, so that cutting it ends only the calls from one member to one member.
type link struct{ server atomic.Pointer[inproc.Server] }

func (l *link) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	if s := l.server.Load(); s != nil {
		return s.Conn().Invoke(ctx, method, args, reply, options...)
	}
	return errUnreachable
}

func (l *link) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	if s := l.server.Load(); s != nil {
		return s.Conn().NewStream(ctx, desc, method, options...)
	}
	return nil, errUnreachable
}

// updateLinks connects the members that may reach each other, and cuts all other links.
func (c *Cluster) updateLinks() {
	for _, from := range c.members {
		for _, to := range c.members {
			l := from.links[memberName(to.index)]
			reachable := to.process != nil && (from == to || !from.isolated && !to.isolated)
			switch connected := l.server.Load() != nil; {
			case connected && !reachable:
				l.server.Swap(nil).Stop()
			case reachable && !connected:
				server := inproc.NewServer()
				to.process.Register(server)
				l.server.Store(server)
			}
		}
	}
}
