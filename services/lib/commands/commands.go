// Package commands holds the properties of each kind of command in the Raft log. The state machine's functions for
// each kind are in stored/internal/apply.
package commands

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// row holds the properties of one kind. The first two fields are required.
type row struct {
	// protocol is the version that added the kind. It must not change after a release.
	protocol uint32
	// describe names the changes that a user misses if the command is lost.
	describe func(body []byte) ([]string, error)

	// addsData reports whether the space quota limits the command. If it is nil, the quota never does.
	addsData func(body []byte) bool
	// delayed makes a gateway delay the command while the quota is nearly used up.
	delayed bool
	// fromStore lets a store propose the kind under mutual TLS.
	fromStore bool
}

// table has a row for each logpb.Command_Kind.
var table = [...]row{
	logpb.Command_PUT:             {protocol: 1, describe: decoded(describePut), addsData: always, delayed: true},
	logpb.Command_DELETE_RANGE:    {protocol: 1, describe: decoded(describeDelete)},
	logpb.Command_TXN:             {protocol: 1, describe: decoded(describeTxn), addsData: mayPut, delayed: true},
	logpb.Command_TXN_V2:          {protocol: version.CommandsV2, describe: decoded(describeTxn), addsData: mayPut, delayed: true},
	logpb.Command_TXN_V3:          {protocol: version.TxnV3, describe: decoded(describeTxn), addsData: mayPut, delayed: true},
	logpb.Command_INITIAL_TXN:     {protocol: version.InitialTxn, describe: decoded(describeTxn), addsData: mayPut},
	logpb.Command_COMPACTOR_TXN:   {protocol: version.CompactorTxn, describe: decoded(describeTxn)},
	logpb.Command_LEASE_GRANT:     {protocol: 1, describe: decoded(describeGrant), addsData: always},
	logpb.Command_LEASE_REVOKE:    {protocol: 1, describe: decoded(describeRevoke)},
	logpb.Command_LEASE_EXPIRE:    {protocol: 1, describe: decoded(describeExpire)},
	logpb.Command_LEASE_EXPIRE_V2: {protocol: version.CommandsV2, describe: decoded(describeExpire)},
	logpb.Command_AUTH:            {protocol: 1, describe: describeAuth},

	// A user misses none of these kinds, because a restore drops or replaces the state that they change.
	logpb.Command_KIND_UNSPECIFIED:  {protocol: 1, describe: describeNothing, fromStore: true},
	logpb.Command_SESSION_OPEN:      {protocol: 1, describe: describeNothing, fromStore: true},
	logpb.Command_SESSION_CLOSE:     {protocol: 1, describe: describeNothing, fromStore: true},
	logpb.Command_ALARM:             {protocol: 1, describe: describeNothing, fromStore: true},
	logpb.Command_COMPACT:           {protocol: 1, describe: describeNothing},
	logpb.Command_LESSOR_CLAIM:      {protocol: 1, describe: describeNothing},
	logpb.Command_GATEWAY:           {protocol: 1, describe: describeNothing},
	logpb.Command_TOKEN_KEY:         {protocol: version.TokenKey, describe: describeNothing},
	logpb.Command_TOKEN_KEY_REPLACE: {protocol: version.TokenKeyReplace, describe: describeNothing},
	// A lost checkpoint changes only the remaining TTL of a lease, which a restore does not keep exactly.
	logpb.Command_LEASE_CHECKPOINT: {protocol: 1, describe: describeNothing},
}

// noRow stands for a kind that this build does not know.
var noRow row

func rowOf(kind logpb.Command_Kind) *row {
	if kind < 0 || int(kind) >= len(table) {
		return &noRow
	}
	return &table[kind]
}

// Protocol returns the protocol version that added a kind, or 0 if this build does not know the kind.
func Protocol(kind logpb.Command_Kind) uint32 { return rowOf(kind).protocol }

// StoreMayPropose reports whether a certificate with only a store's role permits a proposal of the kind.
func StoreMayPropose(kind logpb.Command_Kind) bool { return rowOf(kind).fromStore }

// Quota reports whether a command is delayed while the space quota is nearly used up, and whether it is refused once
// the quota is exceeded.
func Quota(kind logpb.Command_Kind, body []byte) (delayed, limited bool) {
	r := rowOf(kind)
	return r.delayed, r.addsData != nil && r.addsData(body)
}

func always([]byte) bool { return true }

func mayPut(body []byte) bool {
	var txn etcdserverpb.TxnRequest
	err := proto.Unmarshal(body, &txn)
	return err == nil && kv.MayPut(&txn)
}
