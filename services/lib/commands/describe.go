package commands

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// Describe returns one line for each change that a command may make to keys, leases, users or roles. The lines quote
// keys, so they are safe in a terminal, and contain no values or secrets. An error means that the body is malformed.
func Describe(kind logpb.Command_Kind, body []byte) ([]string, error) {
	describe := rowOf(kind).describe
	if describe == nil {
		return []string{fmt.Sprintf("command of unknown kind %d", kind)}, nil
	}
	return describe(body)
}

// decoded turns a function that describes a request into one that describes the encoded request.
func decoded[R any, P interface {
	*R
	proto.Message
}](describe func(P) []string) func([]byte) ([]string, error) {
	return func(body []byte) ([]string, error) {
		request := P(new(R))
		err := proto.Unmarshal(body, request)
		if err != nil {
			return nil, err
		}
		return describe(request), nil
	}
}

func describeNothing([]byte) ([]string, error) { return nil, nil }

func describeAuth([]byte) ([]string, error) {
	return []string{"change of users, roles or authentication"}, nil
}

func describePut(r *etcdserverpb.PutRequest) []string {
	if len(r.GetKey()) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("put %q", r.Key)}
}

func describeDelete(r *etcdserverpb.DeleteRangeRequest) []string {
	switch {
	case len(r.GetRangeEnd()) > 0:
		return []string{fmt.Sprintf("delete %q to %q", r.Key, r.RangeEnd)}
	case len(r.GetKey()) > 0:
		return []string{fmt.Sprintf("delete %q", r.Key)}
	}
	return nil
}

// describeTxn describes both branches, because the result of the comparisons is unknown.
func describeTxn(r *etcdserverpb.TxnRequest) (lines []string) {
	for _, op := range slices.Concat(r.GetSuccess(), r.GetFailure()) {
		lines = append(lines, describePut(op.GetRequestPut())...)
		lines = append(lines, describeDelete(op.GetRequestDeleteRange())...)
		lines = append(lines, describeTxn(op.GetRequestTxn())...)
	}
	return lines
}

func describeGrant(r *etcdserverpb.LeaseGrantRequest) []string {
	return []string{fmt.Sprintf("grant of lease %016x", r.ID)}
}

func describeRevoke(r *etcdserverpb.LeaseRevokeRequest) []string {
	return []string{fmt.Sprintf("revocation of lease %016x", r.ID)}
}

func describeExpire(r *logpb.LeaseExpire) (lines []string) {
	for _, lease := range r.Leases {
		lines = append(lines, fmt.Sprintf("expiry of lease %016x", lease.Id))
	}
	return lines
}
