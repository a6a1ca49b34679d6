package migrate

import (
	"context"
	"errors"
	"os"
)

// errAuthChanged reports that neither the store nor the source has the users and roles that the freeze recorded.
var errAuthChanged = errors.New("users or roles changed after the cut-over began, and this migration lacks their earlier state; " +
	`run "quartet migrate abort", check the source's users, roles and passwords, and migrate all members again`)

// followAuth copies the users and roles if they have changed and the source is not frozen.
func (m *migration) followAuth(ctx context.Context) error {
	current, err := m.source.auth(ctx)
	if err != nil || current == m.auth {
		return err
	}
	if alarm, err := m.source.frozen(ctx); alarm != notFrozen || err != nil {
		return err
	}
	return m.copyAuth(ctx, current)
}

// copyAuth replaces the store's users and roles with those of a new snapshot, unless that snapshot differs from
// what a freeze has recorded. The caller has just read current.
func (m *migration) copyAuth(ctx context.Context, current authState) error {
	m.Log.Info("copying the users and roles from a new snapshot")
	path := m.dir.Path(snapshotEntry)
	defer os.Remove(path)
	saved, err := m.source.snapshot(ctx, path, m.Progress)
	if err != nil {
		return err
	}
	if alarm, err := m.source.frozen(ctx); err != nil || alarm != notFrozen && alarm != alarmFor(saved.serial) {
		return err
	}
	if err := m.store.ReplaceAuth(path); err != nil {
		return err
	}
	m.auth, m.authFrom = current, saved
	return nil
}

// settleAuth gives the store the users and roles that the alarm records, or fails.
func (m *migration) settleAuth(ctx context.Context, alarm freezeAlarm) error {
	current, err := m.source.auth(ctx)
	if err != nil {
		return err
	}
	address := m.authFrom.address
	if !m.auth.exact { // etcd 3.4 has other password hashes on each member.
		if address, err = m.source.snapshotAddress(ctx); err != nil {
			return err
		}
	}
	settled := func() bool {
		return alarmFor(m.authFrom.serial) == alarm && (m.auth.exact || m.authFrom.address == address)
	}
	if !settled() {
		if err := m.copyAuth(ctx, current); err != nil {
			return err
		}
	}
	if !settled() {
		return errAuthChanged
	}
	if current != m.auth {
		m.Log.Warn("users or roles have changed on the source; changes since the cut-over began are not copied")
	}
	return nil
}
