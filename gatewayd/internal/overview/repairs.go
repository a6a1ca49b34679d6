package overview

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// repairs describes the finished repairs of a member. store is nil if the store does not respond.
func repairs(m *consensuspb.Member, store *storepb.Status) (lines []string) {
	date := func(unix int64) string { return time.Unix(unix, 0).UTC().Format(time.RFC3339) }
	for _, at := range m.Replaced {
		lines = append(lines, "replaced its Raft log at "+date(at))
	}
	if len(lines) > 0 {
		lines[len(lines)-1] += ": " + oneLine(m.ReplaceCause)
	}
	for _, r := range store.GetRepairs() {
		lines = append(lines, fmt.Sprintf("repaired its store at %s: %s", date(r.Time), oneLine(r.Cause)))
	}
	for _, path := range store.GetKept() {
		lines = append(lines, fmt.Sprintf("keeps a replaced store in %q; remove it when you no longer need its data", path))
	}
	return lines
}

// runningRepair describes the repair that a member is running, or returns "". store is nil if it does not respond.
func runningRepair(m *consensuspb.Member, store *storepb.Status) string {
	switch {
	case store.GetTransfer() != "":
		return "state transfer: " + oneLine(store.Transfer)
	case store.GetActivity() != "":
		return oneLine(store.Activity)
	case store != nil && m.PendingVoter && len(m.Replaced) > 0:
		return "replacing the Raft log: " + oneLine(cmp.Or(m.ReplaceCause, "the log was lost"))
	default:
		return ""
	}
}

// warning describes an outdated member list, or returns "".
func warning(st *consensuspb.Status) string {
	if len(st.GetUnlisted()) == 0 {
		return ""
	}
	return fmt.Sprintf("lacks %s in --initial-cluster (consensusd: --member), and may form a second cluster if it loses its data",
		oneLine(strings.Join(st.Unlisted, ", ")))
}

// addWarning appends a text that continues a sentence about the member.
func addWarning(m *gatewaypb.Member, text string) {
	if m.Warning != "" {
		m.Warning += "; it also "
	}
	m.Warning += text
}

// oneLine replaces the control characters in the text of an error, which could break a table or drive a terminal.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, unicode.IsControl), " ")
}
