package flow

import (
	"fmt"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/dial"
)

// Estimates of memory, in bytes.
const (
	// callBytes covers a waiting call with its goroutine, and a request of up to includedRequestBytes. A put takes less, and a
	// call that makes its own call to another daemon takes more.
	callBytes            = 16 << 10
	putBytes             = 12 << 10
	heavyCallBytes       = 32 << 10
	includedRequestBytes = 1 << 10
	// connectionBytes covers the goroutines and buffers of the smallest connection.
	connectionBytes = 32 << 10
	// deferredBytes covers a call that waits for admission.
	deferredBytes = 8 << 10
	// streamBytes covers the two goroutines of a watch or keep-alive stream.
	streamBytes = 24 << 10
	// clientBytes covers a lock or an election, which has its own etcd client with a watch and a keep-alive stream.
	clientBytes = 160 << 10
	// jsonBytes and relayBytes are added for a call that passes through the HTTP server.
	jsonBytes  = 32 << 10
	relayBytes = 56 << 10
	// opBytes covers a decoded operation of a transaction without its key and value.
	opBytes = 256
	// snapshotBytes covers what a store sends ahead of the client of a snapshot.
	snapshotBytes = dial.StreamWindowBytes + 1<<20
)

// patience is how long a stream or a login waits for memory.
const patience = 3 * settleTime

// method describes how the calls of a method use memory, and how they are refused.
type method struct {
	kind         kind
	bytes, level int64
	// patience is how long a call waits for room before it is refused.
	patience time.Duration
	// manyRequests is true for a stream on which the client may send at any time, or never.
	manyRequests bool
	// election is true if the responses come from an etcd client of the gateway.
	election bool
	// retried is true if a refusal must not be final, because the client's watches or leases depend on the call.
	retried bool
}

// methodOf returns the description of a gRPC method.
func methodOf(name string) *method {
	m, ok := methods[name]
	if !ok {
		return heavyMethod
	}
	return m
}

var (
	lightMethod    = &method{kind: calls, bytes: callBytes, level: refuseLevel}
	heavyMethod    = &method{kind: calls, bytes: heavyCallBytes, level: refuseLevel}
	hashMethod     = &method{kind: calls, bytes: 2 * heavyCallBytes, level: refuseLevel}
	electionMethod = &method{kind: streams, bytes: clientBytes, level: refuseLevel, patience: patience, election: true}
	methods        = map[string]*method{
		pb.KV_Put_FullMethodName:                {kind: calls, bytes: putBytes, level: refuseLevel},
		pb.KV_Range_FullMethodName:              lightMethod,
		pb.KV_Txn_FullMethodName:                lightMethod,
		pb.KV_DeleteRange_FullMethodName:        lightMethod,
		pb.Lease_LeaseGrant_FullMethodName:      lightMethod,
		pb.Lease_LeaseRevoke_FullMethodName:     lightMethod,
		pb.Lease_LeaseTimeToLive_FullMethodName: lightMethod,
		pb.Watch_Watch_FullMethodName:           {kind: streams, bytes: streamBytes, level: refuseLevel, patience: patience, manyRequests: true, retried: true},
		// A lease may expire while its stream waits, so the client must soon try another endpoint.
		pb.Lease_LeaseKeepAlive_FullMethodName: {
			kind: keepAlives, bytes: streamBytes, level: keepAliveLevel, patience: tickInterval, manyRequests: true, retried: true,
		},
		// clientv3 logs in before each stream.
		pb.Auth_Authenticate_FullMethodName:    {kind: calls, bytes: heavyCallBytes, level: refuseLevel, patience: patience, retried: true},
		pb.Maintenance_HashKV_FullMethodName:   hashMethod,
		pb.Maintenance_Hash_FullMethodName:     hashMethod,
		pb.Maintenance_Snapshot_FullMethodName: {kind: calls, bytes: snapshotBytes, level: refuseLevel},
		"/grpc.health.v1.Health/Watch":         {kind: streams, bytes: streamBytes, level: refuseLevel},
		"/v3lockpb.Lock/Lock":                  electionMethod,
		"/v3electionpb.Election/Campaign":      electionMethod,
		"/v3electionpb.Election/Observe":       electionMethod,
	}
)

// routes maps the paths of the JSON API to their gRPC methods. The console's events are a watch stream.
var routes = sync.OnceValue(func() map[string]string {
	names := map[string]string{"/api/events": pb.Watch_Watch_FullMethodName}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				m := service.Methods().Get(j)
				rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
				for _, binding := range append(rule.GetAdditionalBindings(), rule) {
					names[binding.GetPost()] = fmt.Sprintf("/%s/%s", service.FullName(), m.Name())
				}
			}
		}
		return true
	})
	return names
})

// HasManyRequests reports whether the client of a JSON route may send further requests after the first.
func HasManyRequests(path string) bool { return methodOf(routes()[path]).manyRequests }
