package rpc

import (
	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// Identity is the cluster and the member that a gateway is bound to.
type Identity struct {
	ClusterID uint64
	MemberID  uint64
}

// Header is a complete header for a typed response. A revision of 0 stays 0, as
// in member responses.
func (e *Edge) Header(revision int64, term uint64) *etcdserverpb.ResponseHeader {
	id := e.Identity()
	h := &etcdserverpb.ResponseHeader{
		ClusterId: id.ClusterID,
		MemberId:  id.MemberID,
		Revision:  revision,
		RaftTerm:  e.raise(revision, term),
	}
	h.ProtoReflect().SetUnknown(e.appendLeader(nil))
	return h
}

// appendLeader appends leader_id, which is field 5 of the header since etcd 3.8, if a leader is known.
func (e *Edge) appendLeader(b []byte) []byte {
	return kv.AppendInt(b, 5, int64(e.directory.View().Leader))
}

// Answer puts a complete header in front of an encoded response without one.
func (e *Edge) Answer(revision int64, term uint64, body []byte) *codec.Response {
	room := headerBytesMax
	if len(body) <= codec.JoinBytesMax {
		room += len(body)
	}
	return codec.Join(e.AppendHeader(make([]byte, 0, room), revision, term), body)
}

// headerBytesMax is the size of the largest encoded header field: tag, length
// and five varints with tags.
const headerBytesMax = 2 + 5*11

// AppendHeader appends the header, which is field 1 of an etcd response.
func (e *Edge) AppendHeader(b []byte, revision int64, term uint64) []byte {
	term = e.raise(revision, term)
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	at := len(b)
	b = append(b, 0) // the length, below 128
	id := e.Identity()
	b = kv.AppendInt(b, 1, int64(id.ClusterID))
	b = kv.AppendInt(b, 2, int64(id.MemberID))
	b = kv.AppendInt(b, 3, revision)
	b = kv.AppendInt(b, 4, int64(term))
	b = e.appendLeader(b)
	b[at] = byte(len(b) - at - 1)
	return b
}

// raise returns the term of a header. Writes bring none; the directory has that of the leader
// which took them, a moment before Watch has told the floor.
func (e *Edge) raise(revision int64, term uint64) uint64 {
	if term == 0 {
		term = uint64(e.directory.View().Term)
	}
	return e.Floor.Raise(revision, term)
}
