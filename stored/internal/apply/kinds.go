package apply

import (
	"errors"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/version"
)

var errUnknownCommand = errors.New("quartet: unknown command")

// kind describes one kind of command to the Machine and to a Preview. The first four fields are required. The other
// fields default to the strictest behaviour.
type kind struct {
	// protocol is the version that added the kind.
	protocol uint64
	// permit returns why the caller may not run the command. It is called only for a client, and only if auth is
	// enabled. It leaves a malformed body to apply.
	permit func(*Machine, *command) error
	// apply runs a command that the alarms and permit have allowed. The error is fatal.
	apply func(m *Machine, body []byte) (result, error)
	// preview records how the command may affect leases, the claim or later revocations.
	preview func(*Preview, *command) error

	// despiteNoSpace and despiteCorrupt exempt the kind from an alarm.
	despiteNoSpace, despiteCorrupt bool
	// keysOnly leaves the meta row out of the command's hash, because the hash of the revision covers its changes.
	keysOnly bool
	// closesSession closes the command's session after its outcome, even if the command is refused.
	closesSession bool
	// op is etcd's label for the kind in metrics. A kind without a label is not timed.
	op string
}

// kinds has a row for each logpb.Command_Kind. The rows are part of the function from log to state, so only preview
// and op may change after a release.
var kinds = [...]kind{
	logpb.Command_KIND_UNSPECIFIED: unknownKind,
	logpb.Command_SESSION_OPEN:     unknownKind, // valid only outside a session (see sessionOpen)
	logpb.Command_SESSION_CLOSE: {
		protocol: 1, permit: permitAll, apply: applyNothing, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true, closesSession: true,
	},
	logpb.Command_PUT: {
		protocol: 1, permit: (*Machine).permitPut, apply: (*Machine).applyPut, preview: (*Preview).put,
		keysOnly: true, op: "Put",
	},
	logpb.Command_DELETE_RANGE: {
		protocol: 1, permit: (*Machine).permitDeleteRange, apply: (*Machine).applyDeleteRange, preview: previewNothing,
		despiteNoSpace: true, keysOnly: true, op: "DeleteRange",
	},
	logpb.Command_TXN: { // applyTxn checks NOSPACE if the transaction contains a put
		protocol: 1, permit: (*Machine).permitTxn, apply: (*Machine).applyClientTxn, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_COMPACTOR_TXN: {
		protocol: version.CompactorTxn, permit: (*Machine).permitTxn, apply: (*Machine).applyCompactorTxn, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_TXN_V2: {
		protocol: version.CommandsV2, permit: (*Machine).permitTxn, apply: (*Machine).applyTxnV2, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_COMPACT: {
		protocol: 1, permit: (*Machine).permitAdmin, apply: (*Machine).applyCompact, preview: previewNothing,
		despiteNoSpace: true, op: "Compaction",
	},
	logpb.Command_LEASE_GRANT: {
		protocol: 1, permit: permitAll, apply: (*Machine).applyGrant, preview: (*Preview).grant,
		op: "LeaseGrant",
	},
	logpb.Command_LEASE_REVOKE: {
		protocol: 1, permit: (*Machine).permitRevoke, apply: (*Machine).applyRevoke, preview: (*Preview).revoke,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_EXPIRE: { // only the primary lessor's expiries succeed, and it needs no preview of them
		protocol: 1, permit: permitAll, apply: (*Machine).applyExpire, preview: previewNothing,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_EXPIRE_V2: {
		protocol: version.CommandsV2, permit: permitAll, apply: (*Machine).applyExpireV2, preview: previewNothing,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_CHECKPOINT: {
		protocol: 1, permit: permitAll, apply: (*Machine).applyCheckpoint, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true, op: "LeaseCheckpoint",
	},
	logpb.Command_LESSOR_CLAIM: {
		protocol: 1, permit: permitAll, apply: (*Machine).applyClaim, preview: (*Preview).claim,
		despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_ALARM: {
		protocol: 1, permit: (*Machine).permitAdmin, apply: (*Machine).applyAlarm, preview: (*Preview).changeRules,
		despiteNoSpace: true, despiteCorrupt: true, op: "Alarm",
	},
	logpb.Command_AUTH: {
		protocol: 1, permit: (*Machine).permitAdmin, apply: (*Machine).applyAuth, preview: (*Preview).changeRules,
		despiteNoSpace: true, despiteCorrupt: true, op: "Auth",
	},
	logpb.Command_TOKEN_KEY: {
		protocol: version.TokenKey, permit: (*Machine).permitAdmin, apply: (*Machine).applyTokenKey, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_TOKEN_KEY_REPLACE: {
		protocol: version.TokenKeyReplace, permit: (*Machine).permitAdmin, apply: (*Machine).applyTokenKeyReplace,
		preview: (*Preview).changeRules, despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_GATEWAY: {
		protocol: 1, permit: permitAll, apply: (*Machine).applyGateway, preview: (*Preview).gateway,
		despiteNoSpace: true, despiteCorrupt: true,
	},
}

// unknownKind refuses a command with errUnknownCommand, regardless of the caller and the alarms.
var unknownKind = kind{
	protocol: 1, permit: permitAll, apply: applyUnknown, preview: previewNothing,
	despiteNoSpace: true, despiteCorrupt: true,
}

func permitAll(*Machine, *command) error            { return nil }
func applyNothing(*Machine, []byte) (result, error) { return result{}, nil }
func applyUnknown(*Machine, []byte) (result, error) { return refused(errUnknownCommand) }
func previewNothing(*Preview, *command) error       { return nil }

// kindOf returns the row for a command of an entry that needs a protocol. It returns unknownKind if the row is missing
// or incomplete. It also does so if the kind is newer than that protocol, because an older store applies such an entry.
func kindOf(id logpb.Command_Kind, needs uint64) *kind {
	if id < 0 || int(id) >= len(kinds) {
		return &unknownKind
	}
	k := &kinds[id]
	if k.protocol == 0 || k.permit == nil || k.apply == nil || k.preview == nil || k.protocol > max(needs, 1) {
		return &unknownKind
	}
	return k
}

// Ops returns etcd's label "op" for each kind of command that has one.
func Ops() map[logpb.Command_Kind]string {
	ops := make(map[logpb.Command_Kind]string)
	for id, k := range kinds {
		if k.op != "" {
			ops[logpb.Command_Kind(id)] = k.op
		}
	}
	return ops
}
