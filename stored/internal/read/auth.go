package read

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// permitted is why a caller may not read what it asks for. What is about no key
// is for gateways to decide.
func permitted(state *auth.State, r *storepb.ReadRequest) error {
	caller := auth.Caller{User: r.User, Revision: r.AuthRevision}
	if !state.Enabled || caller.Revision == 0 {
		return nil
	}
	switch r.Kind {
	case storepb.ReadRequest_RANGE:
		return permittedRange(state, caller, r.Body)
	case storepb.ReadRequest_TXN:
		var req etcdserverpb.TxnRequest
		if err := proto.Unmarshal(r.Body, &req); err != nil {
			return errMalformed
		}
		return state.Txn(caller, &req, nil) // without puts, no lease is asked about
	}
	return nil
}

func permittedRange(state *auth.State, caller auth.Caller, body []byte) error {
	var req etcdserverpb.RangeRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return errMalformed
	}
	return state.Read(caller, req.Key, req.RangeEnd)
}

// evaluateAuth returns the users and roles and the position of the store, unless the caller has their version.
// A caller that accepts changes gets only those, if the store still has them.
func (s *Server) evaluateAuth(body []byte, result *storepb.ReadResult) error {
	var has logpb.AuthState
	if err := proto.Unmarshal(body, &has); err != nil {
		return errMalformed
	}
	result.Revision = s.state.View().Revision
	state, changes := s.state.AuthSince(has.Version)
	switch {
	case has.Revision != 0 && has.Version == state.Version:
		return nil
	case has.AcceptsChanges && len(changes) > 0:
		result.Body = state.EncodeChanges(changes)
	default:
		result.Body = state.Encode()
	}
	result.At = s.state.View().At().Proto()
	return nil
}

// evaluateTokens records the token expiries that a gateway reports, and returns the latest known
// expiry of each token. Gateways have no connections to each other, so they exchange expiries here.
func (s *Server) evaluateTokens(body []byte, result *storepb.ReadResult) (err error) {
	var all storepb.TokenExpiries
	if err := proto.Unmarshal(body, &all); err != nil {
		return errMalformed
	}
	now := s.tokenClock.Now()
	for _, t := range all.Tokens {
		if len(t.Id) != len(auth.TokenID{}) {
			return errMalformed
		}
		s.tokens.Extend(auth.TokenID(t.Id), now.Import(t.Remaining), now.Steady.Unix())
		t.Remaining = now.Export(s.tokens.Get(auth.TokenID(t.Id)))
	}
	result.Revision = s.state.View().Revision
	result.Body, err = proto.Marshal(&all)
	return err
}
