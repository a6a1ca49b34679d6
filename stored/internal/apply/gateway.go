package apply

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Limits of gateways. They are part of the function from log to state.
const (
	gatewaysMax     = 1024
	gatewayBytesMax = 16 << 10
)

// loadGateways reads the stored gateways, in order of their names.
func (m *Machine) loadGateways() error {
	it := m.state.Rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixGateway}, Upper: []byte{row.PrefixGateway + 1}, At: m.pos.Stamp})
	defer it.Close()
	var all []*logpb.Gateway
	for it.Next() {
		r := it.Row()
		if len(r.Value) == 0 {
			continue
		}
		g := &logpb.Gateway{}
		if err := proto.Unmarshal(r.Value, g); err != nil {
			return fmt.Errorf("%w: gateway: %w", engine.ErrCorrupt, err)
		}
		all = append(all, g)
	}
	m.state.SetGateways(all)
	return it.Err()
}

// applyGateway lists a gateway under its lease.
func (m *Machine) applyGateway(body []byte) (result, error) {
	g := &logpb.Gateway{}
	if err := proto.Unmarshal(body, g); err != nil || g.Name == "" || g.Lease == 0 || g.Ttl <= 0 || len(body) > gatewayBytesMax {
		return refused(errMalformedBody)
	}
	all := m.state.Gateways()
	at, listed := slices.BinarySearchFunc(all, g.Name, func(g *logpb.Gateway, name string) int { return strings.Compare(g.Name, name) })
	if !listed && len(all) >= gatewaysMax {
		return refused(errs.ErrRequestTooManyRequests)
	}
	_, exists, err := m.lookupLease(g.Lease)
	if err != nil {
		return result{}, err
	}
	if !exists {
		m.grant(g.Lease, g.Ttl)
	}
	before := g.Lease
	all = slices.Clone(all)
	if listed {
		before, all[at] = all[at].Lease, g
	} else {
		all = slices.Insert(all, at, g)
	}
	m.state.SetGateways(all)
	m.row(row.GatewayKey(g.Name), body)
	if before == g.Lease {
		return result{}, nil
	}
	l, ok, err := m.lookupLease(before)
	if err != nil || !ok {
		return result{}, err
	}
	return result{}, m.revoke(before, l)
}

// unlist drops the gateway of a lease that is no more.
func (m *Machine) unlist(lease int64) {
	all := m.state.Gateways()
	at := slices.IndexFunc(all, func(g *logpb.Gateway) bool { return g.Lease == lease })
	if at < 0 {
		return
	}
	m.row(row.GatewayKey(all[at].Name), nil)
	m.state.SetGateways(slices.Delete(slices.Clone(all), at, at+1))
}
