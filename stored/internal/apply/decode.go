package apply

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

var errMalformed = errors.New("apply: malformed payload")

// payload is a decoded logpb.Batch; bodies are parts of the entry's payload.
type payload struct {
	session, first, acked uint64
	needs                 uint64 // protocol
	commands              []command
}

type command struct {
	kind   logpb.Command_Kind
	body   []byte
	caller auth.Caller
	trace  []byte // mark of a request that is followed
}

// decode reads a payload into p, which is reused. Unlike the protobuf library, the decoders of this file copy
// nothing. That saves 4 % of the CPU of a put with 1000 clients.
func (p *payload) decode(b []byte) error {
	p.session, p.first, p.acked, p.needs = 0, 0, 0, 0
	p.commands = p.commands[:0]
	return fields(b, func(tag uint64, v uint64, body []byte) error {
		switch tag {
		case 1<<3 | varint:
			p.session = v
		case 2<<3 | varint:
			p.first = v
		case 3<<3 | varint:
			p.acked = v
		case 5<<3 | varint:
			p.needs = v
		case 4<<3 | delimited:
			var c command
			err := fields(body, func(tag uint64, v uint64, body []byte) error {
				switch tag {
				case 1<<3 | varint:
					c.kind = logpb.Command_Kind(v)
				case 2<<3 | delimited:
					c.body = body
				case 3<<3 | delimited:
					c.caller.User = string(body)
				case 4<<3 | varint:
					c.caller.Revision = v
				case 5<<3 | delimited:
					c.trace = body
				}
				return nil
			})
			p.commands = append(p.commands, c)
			return err
		}
		return nil
	})
}

// putRequest is an etcdserverpb.PutRequest whose slices are parts of the body.
type putRequest struct {
	key, value                       []byte
	lease                            int64
	prevKV, ignoreValue, ignoreLease bool
}

func (r *putRequest) decode(b []byte) error {
	*r = putRequest{}
	return fields(b, func(tag uint64, v uint64, body []byte) error {
		switch tag {
		case 1<<3 | delimited:
			r.key = body
		case 2<<3 | delimited:
			r.value = body
		case 3<<3 | varint:
			r.lease = int64(v)
		case 4<<3 | varint:
			r.prevKV = v != 0
		case 5<<3 | varint:
			r.ignoreValue = v != 0
		case 6<<3 | varint:
			r.ignoreLease = v != 0
		}
		return nil
	})
}

// expireRequest is a logpb.LeaseExpire.
type expireRequest struct {
	claim  uint64
	fences []fence
}

// fence is a logpb.LeaseFence: it names one life of a lease.
type fence struct {
	id         int64
	grantIndex uint64
}

func (r *expireRequest) decode(b []byte) error {
	r.claim, r.fences = 0, r.fences[:0]
	return fields(b, func(tag uint64, v uint64, body []byte) error {
		switch tag {
		case 1<<3 | varint:
			r.claim = v
		case 2<<3 | delimited:
			r.fences = append(r.fences, fence{})
			return r.fences[len(r.fences)-1].decode(body)
		}
		return nil
	})
}

func (f *fence) decode(b []byte) error {
	return fields(b, func(tag uint64, v uint64, _ []byte) error {
		switch tag {
		case 1<<3 | varint:
			f.id = int64(v)
		case 2<<3 | varint:
			f.grantIndex = v
		}
		return nil
	})
}

// Wire types, as the lower bits of a tag have them.
const (
	varint    = uint64(protowire.VarintType)
	delimited = uint64(protowire.BytesType)
)

// fields calls each with the fields of a message by their tags (number << 3 | wire
// type): v of a varint, body of a length-delimited one.
func fields(b []byte, each func(tag uint64, v uint64, body []byte) error) error {
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
		var v uint64
		var body []byte
		switch typ {
		case protowire.VarintType:
			v, n = protowire.ConsumeVarint(b)
		case protowire.BytesType:
			body, n = protowire.ConsumeBytes(b)
		default:
			n = protowire.ConsumeFieldValue(num, typ, b)
		}
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
		if err := each(protowire.EncodeTag(num, typ), v, body); err != nil {
			return err
		}
	}
	return nil
}
