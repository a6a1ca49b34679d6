package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
)

var (
	// ErrNotExist is returned by Open when the directory holds no log.
	ErrNotExist = fmt.Errorf("raftlog: no log: %w", fs.ErrNotExist)

	// ErrExist is returned by Create when the directory holds a log already.
	ErrExist = fmt.Errorf("raftlog: a log already exists: %w", fs.ErrExist)

	// ErrClosed is returned by every write and read after Close.
	ErrClosed = errors.New("raftlog: closed")
)

// DamageError is returned by Open, and by reads, when bytes that were durable
// are not what was written. Nothing is changed on disk: a log that lost an
// acknowledged entry must not be repaired into one that looks whole.
type DamageError struct {
	File   string
	Offset int64
	Reason string
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("raftlog: %s is corrupt at offset %d: %s; "+
		"this member cannot use its log: restore the file if it was moved, or replace the member (quartet member replace); "+
		"if this is the only member, quartet log repair recovers the intact part", e.File, e.Offset, e.Reason)
}

func damaged(file string, offset int64, format string, args ...any) error {
	return &DamageError{File: file, Offset: offset, Reason: fmt.Sprintf(format, args...)}
}
