package etcdfile

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// eachLease calls f with the key and the value in etcd's format of each lease that belongs in a snapshot.
//
// It omits the leases under which gateways are registered. A snapshot has no registrations, so a restored cluster would
// list these leases to its clients. If a client has attached a key to such a lease, the lease stays, so that the key expires.
func (s *Source) eachLease(f func(key, value []byte) error) error {
	omitted := make(map[int64]bool)
	err := s.each(row.PrefixGateway, func(r engine.Row) error {
		var gateway logpb.Gateway
		if err := proto.Unmarshal(r.Value, &gateway); err != nil {
			return fmt.Errorf("%w: gateway: %w", engine.ErrCorrupt, err)
		}
		omitted[gateway.Lease] = true
		attachments := engine.IterOptions{Lower: row.AttachmentKey(gateway.Lease, nil), Upper: row.AttachmentEnd(gateway.Lease), At: s.At}
		return s.walk(attachments, func(engine.Row) error {
			delete(omitted, gateway.Lease)
			return nil
		})
	})
	if err != nil {
		return err
	}
	return s.each(row.PrefixLease, func(r engine.Row) error {
		if omitted[int64(row.Number(r.Key))] {
			return nil
		}
		value, err := encodeLeaseRow(r)
		if err != nil {
			return err
		}
		return f(r.Key[1:], value)
	})
}
