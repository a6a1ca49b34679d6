package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
)

// The watermark file records how far the log was synced. The marks inside a segment cannot show
// that the end of the log is gone, because a corrupt page or a truncated file takes them along.
//
//	0   seq     u64  the active segment
//	8   offset  u64  the segment is durable up to here
//	16  crc     u32  CRC32C of bytes 0 to 15
//
// The file is overwritten after each sync, and is itself synced only by Close. Any value on disk
// is therefore a lower bound, even after a power cut or a run of release 0.1.0, which ignores it.
const (
	watermarkName  = "SYNCED"
	watermarkBytes = 20
)

func (l *Log) watermarkPath() string { return filepath.Join(l.o.Dir, watermarkName) }

// checkWatermark returns a *DamageError if the log, whose active segment ends at end, is shorter
// than the watermark says. The file holds no log data, so the log is usable without it.
func (l *Log) checkWatermark(active *segment, end int64) error {
	f, err := l.openFile(l.watermarkPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("raftlog: %w", err)
	}
	defer f.Close()
	var b [watermarkBytes]byte
	if _, err := f.ReadAt(b[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("raftlog: %w", err)
	}
	if crc32.Checksum(b[:16], castagnoli()) != binary.LittleEndian.Uint32(b[16:]) {
		l.o.Log.Warn("the watermark file is invalid; this start cannot detect entries missing at the end of the log", "file", l.watermarkPath())
		return nil
	}
	seq, synced := binary.LittleEndian.Uint64(b[:]), int64(binary.LittleEndian.Uint64(b[8:]))
	if seq > active.seq || seq == active.seq && synced > end {
		return damaged(active.path, end, "the log ends here, but it was synced up to offset %d of %s", synced, segmentName(seq))
	}
	return nil
}

// openWatermark opens the watermark file for writing, and creates it if it is missing.
func (l *Log) openWatermark() error {
	f, err := l.openFile(l.watermarkPath())
	if errors.Is(err, fs.ErrNotExist) {
		f, err = l.createFile(l.watermarkPath())
	}
	if err != nil {
		return fmt.Errorf("raftlog: %w", err)
	}
	l.w.watermark = f
	return nil
}

// writeWatermark records the synced end of the log.
func (l *Log) writeWatermark() error {
	b := l.w.watermarkBuf[:]
	binary.LittleEndian.PutUint64(b, l.active().seq)
	binary.LittleEndian.PutUint64(b[8:], uint64(l.w.synced))
	binary.LittleEndian.PutUint32(b[16:], crc32.Checksum(b[:16], castagnoli()))
	if _, err := l.w.watermark.WriteAt(b, 0); err != nil {
		return l.fail("write", l.watermarkPath(), err)
	}
	return nil
}

// unlock closes the watermark file, if it is open, and releases the directory.
func (l *Log) unlock() error {
	var err error
	if l.w.watermark != nil {
		err = l.w.watermark.Close()
	}
	return errors.Join(err, l.lock.Close())
}
