package raftlog

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// salvageBytes is how much is copied at once.
const salvageBytes = 4 << 20

func isDamage(err error) bool {
	var d *DamageError
	return errors.As(err, &d)
}

// unlessSalvaging returns err, except that a salvage records corruption and continues.
func (l *Log) unlessSalvaging(err error) error {
	if l.salvage && isDamage(err) {
		l.damage = err
		return nil
	}
	return err
}

// Salvage makes a new log in the directory to of what is whole in the one of o, up
// to the first damage, which it returns; nil when there is none. The old log is not
// changed. What was acknowledged and lay behind the damage is lost, so the new log
// must not be taken for the old one's equal.
func Salvage(o Options, to string) (damage, err error) {
	l, names, err := prepare(o, false)
	if err != nil {
		return nil, err
	}
	l.salvage = true
	if err := l.recover(names); err != nil {
		return nil, errors.Join(err, l.lock.Close())
	}
	defer func() {
		for _, s := range l.mu.index.segments {
			err = errors.Join(err, s.release())
		}
		err = errors.Join(err, l.lock.Close())
	}()
	if len(l.mu.meta) == 0 {
		return l.damage, fmt.Errorf("raftlog: nothing can be salvaged: %w", l.damage)
	}
	o.Dir = to
	dst, err := Create(o, l.mu.meta)
	if err != nil {
		return l.damage, err
	}
	return l.damage, errors.Join(l.copyTo(dst), dst.Close())
}

// copyTo appends snapshot, entries and hard state to an empty log.
func (l *Log) copyTo(dst *Log) error {
	x := &l.mu.index
	if x.base > 0 {
		if err := dst.ApplySnapshot(l.mu.snap); err != nil {
			return err
		}
	}
	last := x.last
	if x.segments[0].first > x.base+1 {
		last = x.base // the first entries are missing, so no prefix is intact
	}
	for next := x.base + 1; next <= last; {
		entries, err := l.Entries(next, last+1, salvageBytes)
		if isDamage(err) {
			// The record was whole when the log was opened.
			return fmt.Errorf("a second read of the log returned different data, so the disk may be failing: %w", err)
		}
		if err != nil {
			return err
		}
		next += uint64(len(entries))
		if err := dst.Append(nil, entries, nil); err != nil {
			return err
		}
	}
	hs := l.mu.hs
	if hs == (hardState{}) {
		return nil
	}
	commit := min(hs.commit, last)
	return dst.Append(&raftpb.HardState{Term: &hs.term, Vote: &hs.vote, Commit: &commit}, nil, nil)
}
