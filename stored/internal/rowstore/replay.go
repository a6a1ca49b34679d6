package rowstore

import (
	"errors"
	"fmt"
	"io"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// Replay adds the records to the index that it lacks. It calls proceed with its progress from time
// to time, and stops if proceed returns an error. A later Replay continues from about that point.
//
// Collect drops only records that the saved index has passed. A gap among the later records therefore
// shows that the index was rolled back. It may then hold keys whose tombstones are gone, so Replay
// returns ErrIndex. A rebuild started without any key, and accepts gaps.
func (s *Store) Replay(proceed func(done, total int64) error) error {
	end, start := s.log.Synced(), s.view.Load().indexed
	_, err := s.config.FS.Stat(s.config.path(rebuildName))
	rebuild, records := err == nil, uint64(0)
	checkGaps := func(next uint64) error {
		if rebuild || start+records == next {
			return nil
		}
		return s.fail(fmt.Errorf("%w: it ends at record %d, and is older than the last rewrite of the segments", ErrIndex, start))
	}
	reader := s.log.NewReader()
	reader.Seek(start)
	for {
		var r segment.Record
		if err := reader.Next(&r); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return s.fail(err)
		}
		if err := checkGaps(r.Seq); err != nil {
			return err
		}
		if records++; r.Kind != row.PrefixHistory {
			s.buffer.add(entry{key: s.head.Short(keyOf(&r)), stamp: engine.Stamp(r.Stamp), seq: r.Seq, size: uint32(len(r.Value))})
		}
		if s.unsynced += int64(len(r.Value)); !s.Full() && s.unsynced < unsavedBytesMax {
			continue
		}
		s.unsynced = 0
		if err := s.flush(s.replaceBuffer(), r.Seq+1, noRest); err != nil {
			return err
		}
		if err := proceed(int64(r.Seq-start), int64(end.Next-start)); err != nil {
			return err
		}
	}
	if err := checkGaps(end.Next); err != nil {
		return err
	}
	s.unsynced = 0
	if err := s.flush(s.replaceBuffer(), end.Next, noRest); err != nil || !rebuild {
		return err
	}
	return s.finishRebuild()
}

// finishRebuild saves the index, so that later starts find no gap, and then removes the marker.
func (s *Store) finishRebuild() error {
	if _, err := s.saveIndexed(); err != nil {
		return err
	}
	return s.fail(s.config.FS.Remove(s.config.path(rebuildName)))
}

// saveIndexed saves the index if it has changed, and returns the number of records that it has passed.
func (s *Store) saveIndexed() (indexed uint64, err error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if indexed = s.view.Load().indexed; indexed > s.saved {
		err = s.save()
	}
	return indexed, err
}
