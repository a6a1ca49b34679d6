package stored

import (
	"cmp"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/diskspace"
)

// adaptToMount locks the data directory, and changes the settings with which the store could not run on its mount.
// present is the engine that the directory has, or empty.
func (s *Stored) adaptToMount(present string) error {
	err := s.lockDirectory()
	if err != nil || s.config.Engine == EngineMemory {
		return err
	}
	s.dir, s.swapTo = cmp.Or(s.swapTo, s.dir), nil
	s.adaptReserve()
	s.dir.AvoidUnusableEngine()
	s.config.Engine = s.dir.Engine
	if present != "" && present != s.config.Engine {
		s.planSwap(present)
	}
	return nil
}

// adaptReserve lowers the default reserve on a small disk, which would otherwise raise NOSPACE while it is nearly empty.
func (s *Stored) adaptReserve() {
	disk, dir := filesys.OrOS(s.deps.FS), s.config.DataDir
	_, _, err := filesys.Space(disk, dir)
	if err != nil {
		s.log.Warn("measuring the free disk space failed; the store cannot raise NOSPACE before the disk is full", "dir", dir, "err", err)
	}
	limit := diskspace.ReserveMax(disk, dir)
	if s.config.DiskReserveBytes != DefaultConfig().DiskReserveBytes || s.config.DiskReserveBytes <= limit {
		return
	}
	s.log.Warn("the disk is too small for the default of --disk-reserve-bytes; the store uses a smaller reserve", "dir", dir, "reserve", limit)
	s.config.DiskReserveBytes, s.dir.ReserveBytes = limit, limit
}

// diskLow reports whether less than 1 GiB, and less than an eighth of the disk, is left above the reserve.
func (s *Stored) diskLow() bool {
	const marginMax = 1 << 30
	free, err := s.freeBytes()
	return err == nil && free-s.reserveBytes() < min(marginMax, diskspace.ReserveMax(filesys.OrOS(s.deps.FS), s.config.DataDir)/2)
}
