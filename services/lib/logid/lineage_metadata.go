package logid

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// lineageKey is the key of the gRPC metadata in which a caller describes the log that it follows.
const lineageKey = "quartet-lineage-bin"

// statedMax limits the leaderships in that metadata, which every stream carries.
// The cluster simulation lowers it.
var statedMax = 16

// Outgoing returns a context whose calls state the latest leaderships of l.
func (l Lineage) Outgoing(ctx context.Context) context.Context {
	l.leaderships = l.leaderships[max(0, len(l.leaderships)-statedMax):]
	encoded, _ := proto.Marshal(l.Proto()) // the message has no strings
	return metadata.AppendToOutgoingContext(ctx, lineageKey, string(encoded))
}

// CallerLineage returns the lineage that the caller of an incoming call has stated, or the zero Lineage.
func CallerLineage(ctx context.Context) Lineage {
	values, stated := metadata.ValueFromIncomingContext(ctx, lineageKey), &logpb.Lineage{}
	if len(values) == 0 {
		return Lineage{}
	}
	err := proto.Unmarshal([]byte(values[len(values)-1]), stated)
	if err != nil {
		return Lineage{}
	}
	return LineageFromProto(stated)
}
