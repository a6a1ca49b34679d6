package machines

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"sync"
	"time"
)

// packetMax is the largest that IPv4 has.
const packetMax = 1 << 16

// Link is one direction between two hosts.
type Link struct{ From, To netip.Addr }

// Condition is what happens to the packets of a link. The zero Condition is that of
// a good network.
type Condition struct {
	// Loss is the share of packets that get lost; 1 cuts the link.
	Loss float64
	// Delay of each packet, and up to Jitter more, by chance: packets overtake each
	// other.
	Delay, Jitter time.Duration
}

// Host is one on a Network.
type Host struct {
	Addr netip.Addr
	// namespace keeps it alive; nil is this process's own.
	namespace *os.File
	// device gives and takes its packets.
	device *os.File
}

// Command is what runs a program on the host, before the program's own command line.
func (h *Host) Command() []string {
	if h.namespace == nil {
		return nil
	}
	return []string{"nsenter", fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), h.namespace.Fd())}
}

func (h *Host) close() error {
	var errs []error
	for _, f := range []*os.File{h.device, h.namespace} {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

// Network joins hosts. Its methods are safe for concurrent use.
type Network struct {
	carriers sync.WaitGroup

	mu    sync.RWMutex
	hosts map[netip.Addr]*Host
	links map[Link]Condition
}

// NewNetwork returns one that has this process's network namespace as its first host.
func NewNetwork(self netip.Addr) (*Network, error) {
	n := &Network{hosts: make(map[netip.Addr]*Host)}
	if _, err := n.join(self, false); err != nil {
		return nil, err
	}
	return n, nil
}

// Add makes a host.
func (n *Network) Add(addr netip.Addr) (*Host, error) { return n.join(addr, true) }

func (n *Network) join(addr netip.Addr, fresh bool) (*Host, error) {
	h, err := newHost(addr, fresh)
	if err != nil {
		return nil, fmt.Errorf("create host %s: %w", addr, err)
	}
	n.mu.Lock()
	n.hosts[addr] = h
	n.mu.Unlock()
	n.carriers.Go(func() { n.carry(h) })
	return h, nil
}

// Set replaces the conditions of all links; those not named are good.
func (n *Network) Set(links map[Link]Condition) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links = maps.Clone(links)
}

// Close takes the network from its hosts.
func (n *Network) Close() error {
	var errs []error
	n.mu.RLock()
	for _, h := range n.hosts {
		errs = append(errs, h.close())
	}
	n.mu.RUnlock()
	n.carriers.Wait()
	return errors.Join(errs...)
}

// carry takes what a host sends to whom it is for.
func (n *Network) carry(from *Host) {
	buf := make([]byte, packetMax)
	for {
		size, err := from.device.Read(buf)
		if err != nil {
			return // closed
		}
		addr, ok := destination(buf[:size])
		if !ok {
			continue
		}
		n.mu.RLock()
		to, c := n.hosts[addr], n.links[Link{from.Addr, addr}]
		n.mu.RUnlock()
		switch {
		case to == nil || c.Loss > 0 && rand.Float64() < c.Loss:
		case c.Delay+c.Jitter == 0:
			to.deliver(buf[:size])
		default:
			packet := append([]byte(nil), buf[:size]...)
			time.AfterFunc(c.Delay+rand.N(c.Jitter+1), func() { to.deliver(packet) })
		}
	}
}

// deliver gives a packet to the host, which loses it if it has no room, as hosts do.
func (h *Host) deliver(packet []byte) { _, _ = h.device.Write(packet) }

// destination is whom an IPv4 packet is for.
func destination(packet []byte) (netip.Addr, bool) {
	const version, at = 4, 16
	if len(packet) < at+4 || packet[0]>>4 != version {
		return netip.Addr{}, false
	}
	return netip.AddrFrom4([4]byte(packet[at : at+4])), true
}
