package apply

import (
	"errors"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/commands"
)

var errUnknownCommand = errors.New("quartet: unknown command")

// kind describes one kind of command to the Machine and to a Preview. The first three fields are required. The other
// fields default to the strictest behaviour. Package commands has the properties that other daemons need too.
type kind struct {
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
		permit: permitAll, apply: applyNothing, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true, closesSession: true,
	},
	logpb.Command_PUT: {
		permit: (*Machine).permitPut, apply: (*Machine).applyPut, preview: (*Preview).put,
		keysOnly: true, op: "Put",
	},
	logpb.Command_DELETE_RANGE: {
		permit: (*Machine).permitDeleteRange, apply: (*Machine).applyDeleteRange, preview: previewNothing,
		despiteNoSpace: true, keysOnly: true, op: "DeleteRange",
	},
	logpb.Command_TXN: { // applyTxn checks NOSPACE if the transaction contains a put
		permit: (*Machine).permitTxn, apply: (*Machine).applyClientTxn, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_COMPACTOR_TXN: {
		permit: (*Machine).permitTxn, apply: (*Machine).applyCompactorTxn, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_TXN_V2: {
		permit: (*Machine).permitTxn, apply: (*Machine).applyTxnV2, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_TXN_V3: {
		permit: (*Machine).permitTxn, apply: (*Machine).applyTxnV3, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_INITIAL_TXN: {
		permit: (*Machine).permitTxn, apply: (*Machine).applyInitialTxn, preview: (*Preview).txn,
		despiteNoSpace: true, keysOnly: true, op: "Txn",
	},
	logpb.Command_COMPACT: {
		permit: (*Machine).permitAdmin, apply: (*Machine).applyCompact, preview: previewNothing,
		despiteNoSpace: true, op: "Compaction",
	},
	logpb.Command_LEASE_GRANT: {
		permit: permitAll, apply: (*Machine).applyGrant, preview: (*Preview).grant,
		op: "LeaseGrant",
	},
	logpb.Command_LEASE_REVOKE: {
		permit: (*Machine).permitRevoke, apply: (*Machine).applyRevoke, preview: (*Preview).revoke,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_EXPIRE: { // only the primary lessor's expiries succeed, and it needs no preview of them
		permit: permitAll, apply: (*Machine).applyExpire, preview: previewNothing,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_EXPIRE_V2: {
		permit: permitAll, apply: (*Machine).applyExpireV2, preview: previewNothing,
		despiteNoSpace: true, op: "LeaseRevoke",
	},
	logpb.Command_LEASE_CHECKPOINT: {
		permit: permitAll, apply: (*Machine).applyCheckpoint, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true, op: "LeaseCheckpoint",
	},
	logpb.Command_LESSOR_CLAIM: {
		permit: permitAll, apply: (*Machine).applyClaim, preview: (*Preview).claim,
		despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_ALARM: {
		permit: (*Machine).permitAdmin, apply: (*Machine).applyAlarm, preview: (*Preview).changeRules,
		despiteNoSpace: true, despiteCorrupt: true, op: "Alarm",
	},
	logpb.Command_AUTH: {
		permit: (*Machine).permitAdmin, apply: (*Machine).applyAuth, preview: (*Preview).changeRules,
		despiteNoSpace: true, despiteCorrupt: true, op: "Auth",
	},
	logpb.Command_TOKEN_KEY: {
		permit: (*Machine).permitAdmin, apply: (*Machine).applyTokenKey, preview: previewNothing,
		despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_TOKEN_KEY_REPLACE: {
		permit: (*Machine).permitAdmin, apply: (*Machine).applyTokenKeyReplace,
		preview: (*Preview).changeRules, despiteNoSpace: true, despiteCorrupt: true,
	},
	logpb.Command_GATEWAY: {
		permit: permitAll, apply: (*Machine).applyGateway, preview: (*Preview).gateway,
		despiteNoSpace: true, despiteCorrupt: true,
	},
}

// unknownKind refuses a command with errUnknownCommand, regardless of the caller and the alarms.
var unknownKind = kind{
	permit: permitAll, apply: applyUnknown, preview: previewNothing,
	despiteNoSpace: true, despiteCorrupt: true,
}

func permitAll(*Machine, *command) error            { return nil }
func applyNothing(*Machine, []byte) (result, error) { return result{}, nil }
func applyUnknown(*Machine, []byte) (result, error) { return refused(errUnknownCommand) }
func previewNothing(*Preview, *command) error       { return nil }

// kindOf returns the row for a command in an entry that needs the given protocol. It returns unknownKind if the kind
// lacks a complete row here or in package commands. It also does so if the kind is newer than the entry's protocol,
// because an older store applies such an entry and refuses the command.
func kindOf(id logpb.Command_Kind, needs uint64) *kind {
	if id < 0 || int(id) >= len(kinds) {
		return &unknownKind
	}
	k, protocol := &kinds[id], uint64(commands.Protocol(id))
	if protocol == 0 || k.permit == nil || k.apply == nil || k.preview == nil || protocol > max(needs, 1) {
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
