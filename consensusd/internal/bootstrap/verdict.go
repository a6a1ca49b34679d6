package bootstrap

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// verdictFile holds the latest Verdict as JSON. It stays after the log has been replaced.
const verdictFile = MarkerFile + ".verdict"

// Verdict records that a member has given up an intact log. It is also the error with which the member stops.
type Verdict struct {
	Fault heal.Fault
	// Member, Epoch and Log identify the log.
	Member, Epoch, Log uint64
}

// Error tells the operator of a member without self-healing what to do.
func (v *Verdict) Error() string {
	if v.Fault != heal.Abandoned {
		return string(v.Fault) + "; keep the data directory, and start the member with --self-heal to learn what it waits for"
	}
	return string(v.Fault) + ", as after a rollback of the other members' disks. The data directory has the only copy of these writes. " +
		"Start the member with --self-heal, which keeps the files. Or move the directory away and run quartet member replace"
}

// WriteVerdict saves a verdict durably.
func (d Dir) WriteVerdict(v *Verdict) error {
	line, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.replace(verdictFile, string(line))
}

// ReadVerdict returns the saved verdict, or nil if there is none.
func (d Dir) ReadVerdict() (*Verdict, error) {
	raw, exists, err := d.read(verdictFile)
	if !exists {
		return nil, nil
	}
	v := &Verdict{}
	if err == nil {
		err = json.Unmarshal(raw, v)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", filepath.Join(d.Path, verdictFile), err)
	}
	return v, nil
}

// Concerns reports whether v is about the log with this identity. A forced recovery begins a later epoch, and so
// overrules a verdict. v may be nil.
func (v *Verdict) Concerns(id membership.Identity) bool {
	return v != nil && v.Log == id.Log && v.Epoch == id.Epoch
}

// Fed reports whether a store has received its last entries from the log that was given up. v may be nil.
func (v *Verdict) Fed(store *consensuspb.DeliverStart) bool {
	return v != nil && store.GetReceipt().GetMemberId() == v.Member && store.Receipt.Epoch == v.Epoch
}
