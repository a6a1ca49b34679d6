package segment

// writebackBytes is how much of a segment goes to the disk at once. A sync of the Raft log waits behind these bytes,
// which take 4 ms at 125 MB/s.
// The cluster simulation lowers it.
var writebackBytes int64 = 512 << 10

// noteWritten counts bytes that the tail's file has received. It starts a write-back in the background if one is due
// and none is running. The caller holds appendMu.
func (l *Log) noteWritten(bytes int64) {
	l.unmarked.Add(bytes)
	l.dirtyBytes += bytes
	if l.dirtyBytes < writebackBytes || l.writingBack.Load() {
		return
	}
	l.dirtyBytes = 0
	l.writingBack.Store(true)
	go l.writeBack()
}

// writeBack passes the written bytes of all segments to the disk, so that little remains for the next Sync.
func (l *Log) writeBack() {
	defer l.writingBack.Store(false)
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	if l.closed.Load() {
		return
	}
	for _, f := range *l.files.Load() {
		f.mu.RLock()
		written := f.written
		f.mu.RUnlock()
		_ = f.writeBack(written) // the next Sync returns the error
	}
}

// writeBack passes the first n bytes to the disk, except for a rest below writebackBytes. Each step waits for the
// previous one, so the disk's queue stays short. The bytes are not durable afterwards.
//
// The kernel reports a failed write only once, so the file keeps the error. The caller holds Log.manifestMu, or is
// the only user of the file.
func (s *file) writeBack(n int64) error {
	s.writtenBack = max(s.writtenBack, s.synced)
	for s.writebackErr == nil && s.writtenBack+writebackBytes <= n {
		s.writtenBack += writebackBytes
		whole, err := s.f.SyncTo(s.writtenBack)
		s.writebackErr = err
		if whole { // the file system cannot write a range, and has synced the file
			s.writtenBack = n
		}
	}
	return s.writebackErr
}
