package audit

import (
	"bytes"
	"fmt"
	"path"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	// textBytesMax limits each key, name and error in an entry.
	textBytesMax = 4 << 10
	// refusedKeysMax limits the keys of a failed request, which anybody can send.
	refusedKeysMax = 8
	peerURLsMax    = 8
)

// entry is one line of the log. Fields of requests are copied one by one, so that no value or password can get in.
type entry struct {
	Time        time.Time `json:"time"`
	Gateway     string    `json:"gateway"`
	Client      string    `json:"client"`
	User        string    `json:"user"`
	Certificate string    `json:"certificate,omitempty"`
	Method      string    `json:"method"`
	Result      string    `json:"result"`
	Error       string    `json:"error,omitempty"`
	Revision    int64     `json:"revision,omitempty"`

	Keys        []keys `json:"keys,omitempty"`
	OmittedKeys int    `json:"omitted_keys,omitempty"`
	Succeeded   *bool  `json:"succeeded,omitempty"`

	Lease           string   `json:"lease,omitempty"`
	CompactRevision int64    `json:"compact_revision,omitempty"`
	TargetUser      string   `json:"target_user,omitempty"`
	Role            string   `json:"role,omitempty"`
	Member          string   `json:"member,omitempty"`
	PeerURLs        []string `json:"peer_urls,omitempty"`
	Alarm           string   `json:"alarm,omitempty"`
}

// keys is a written key or range, or the range of a permission.
type keys struct {
	Op       string `json:"op"`
	Key      string `json:"key"`
	RangeEnd string `json:"range_end,omitempty"`
	Deleted  *int64 `json:"deleted,omitempty"`
}

// The results of a request.
const (
	resultOK      = "ok"
	resultFailed  = "failed"
	resultUnknown = "unknown" // the request may have been applied
)

// describe returns the entry of a request, or false if the request is not audited.
func describe(r *request.Record) (entry, bool) {
	e := entry{Result: resultOf(r.Err)}
	if !e.describeWrite(r) && !e.describeAuth(r) && !e.describeOther(r) {
		return e, false
	}
	e.Time, e.Client, e.User, e.Method = time.Now().UTC(), r.Client, text(r.User()), path.Base(r.Method)
	e.Certificate = text(r.Certificate())
	e.Error = text(status.Convert(r.Err).Message())
	return e, true
}

func resultOf(err error) string {
	s := status.Convert(err)
	switch s.Code() {
	case codes.OK:
		return resultOK
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Unknown, codes.Internal:
		return resultUnknown
	}
	if s.Message() == status.Convert(errs.ErrOutcomeTooLarge).Message() {
		return resultUnknown // it was applied, but the branch of a transaction is not known
	}
	return resultFailed
}

// describeWrite lists the writes that were made. Without a response, it lists those of all branches.
func (e *entry) describeWrite(r *request.Record) (writes bool) {
	for op := range r.Ops {
		writes = writes || op.Writes()
	}
	if !writes || r.Err == nil && e.describeResponse(r) {
		return writes
	}
	for op := range r.Ops {
		switch {
		case !op.Writes():
		case e.Result == resultFailed && len(e.Keys) == refusedKeysMax:
			e.OmittedKeys++
		default:
			e.add(op, nil)
		}
	}
	return true
}

// describeResponse returns false if the response cannot be decoded.
func (e *entry) describeResponse(r *request.Record) bool {
	decode := func(m response) bool {
		err := proto.Unmarshal(bytes.Join(r.Encoded, nil), m)
		e.Revision = m.GetHeader().GetRevision()
		return err == nil
	}
	switch m := r.Request.(type) {
	case *pb.PutRequest:
		if decode(&pb.PutResponse{}) {
			e.add(request.Op{Kind: request.Put, Key: m.Key}, nil)
			return true
		}
	case *pb.DeleteRangeRequest:
		if resp := new(pb.DeleteRangeResponse); decode(resp) {
			e.add(request.Op{Kind: request.Delete, Key: m.Key, RangeEnd: m.RangeEnd}, resp)
			return true
		}
	case *pb.TxnRequest:
		if resp := new(pb.TxnResponse); decode(resp) {
			e.Succeeded = &resp.Succeeded
			e.addBranch(m, resp)
			return true
		}
	}
	return false
}

type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// addBranch adds the writes of the branch that was executed.
func (e *entry) addBranch(txn *pb.TxnRequest, resp *pb.TxnResponse) {
	branch, results := txn.GetFailure(), resp.GetResponses()
	if resp.GetSucceeded() {
		branch = txn.GetSuccess()
	}
	for i := range min(len(branch), len(results)) {
		if op, ok := request.OpOf(branch[i]); !ok {
			e.addBranch(branch[i].GetRequestTxn(), results[i].GetResponseTxn())
		} else if op.Writes() {
			e.add(op, results[i].GetResponseDeleteRange())
		}
	}
}

func (e *entry) add(op request.Op, deleted *pb.DeleteRangeResponse) {
	k := keys{Op: string(op.Kind), Key: text(op.Key), RangeEnd: text(op.RangeEnd)}
	if deleted != nil {
		k.Deleted = &deleted.Deleted
	}
	e.Keys = append(e.Keys, k)
}

func (e *entry) describeAuth(r *request.Record) bool {
	var user, role string
	switch m := r.Request.(type) {
	case *pb.AuthEnableRequest, *pb.AuthDisableRequest, *gatewaypb.ReplaceKeyRequest:
	case *pb.AuthenticateRequest:
		user = m.Name
	case *pb.AuthUserAddRequest:
		user = m.Name
	case *pb.AuthUserDeleteRequest:
		user = m.Name
	case *pb.AuthUserChangePasswordRequest:
		user = m.Name
	case *pb.AuthUserGrantRoleRequest:
		user, role = m.User, m.Role
	case *pb.AuthUserRevokeRoleRequest:
		user, role = m.Name, m.Role
	case *pb.AuthRoleAddRequest:
		role = m.Name
	case *pb.AuthRoleDeleteRequest:
		role = m.Role
	case *pb.AuthRoleGrantPermissionRequest:
		role = m.Name
		e.Keys = []keys{{Op: "grant " + m.Perm.GetPermType().String(), Key: text(m.Perm.GetKey()), RangeEnd: text(m.Perm.GetRangeEnd())}}
	case *pb.AuthRoleRevokePermissionRequest:
		role = m.Role
		e.Keys = []keys{{Op: "revoke", Key: text(m.Key), RangeEnd: text(m.RangeEnd)}}
	default:
		return false
	}
	e.TargetUser, e.Role = text(user), text(role)
	return true
}

// describeOther describes leases, compactions, members and alarms.
func (e *entry) describeOther(r *request.Record) bool {
	var member uint64
	var urls []string
	switch m := r.Request.(type) {
	case *pb.LeaseGrantRequest:
		if resp, ok := r.Response.(*pb.LeaseGrantResponse); ok {
			e.Lease = fmt.Sprintf("%016x", resp.GetID())
		}
	case *pb.LeaseRevokeRequest:
		resp, _ := r.Response.(*pb.LeaseRevokeResponse)
		e.Lease, e.Revision = fmt.Sprintf("%016x", m.ID), resp.GetHeader().GetRevision()
	case *pb.CompactionRequest:
		e.CompactRevision = m.Revision
	case *pb.MemberAddRequest:
		resp, _ := r.Response.(*pb.MemberAddResponse)
		member, urls = resp.GetMember().GetID(), m.PeerURLs
	case *pb.MemberUpdateRequest:
		member, urls = m.ID, m.PeerURLs
	case *pb.MemberRemoveRequest:
		member = m.ID
	case *pb.MemberPromoteRequest:
		member = m.ID
	case *pb.MoveLeaderRequest:
		member = m.TargetID
	case *pb.AlarmRequest:
		if m.Action == pb.AlarmRequest_GET {
			return false
		}
		member, e.Alarm = m.MemberID, m.Action.String()+" "+m.Alarm.String()
	default:
		return false
	}
	if member != 0 {
		e.Member = strconv.FormatUint(member, 16)
	}
	for _, url := range urls[:min(len(urls), peerURLsMax)] {
		e.PeerURLs = append(e.PeerURLs, text(keytext.HidePassword(url)))
	}
	return true
}

func text[T string | []byte](s T) string { return keytext.Shorten([]byte(s), textBytesMax) }
