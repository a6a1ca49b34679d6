package rowstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

const (
	// selectStepRows is the number of index rows that Select reads between two calls of proceed.
	selectStepRows = 16 << 10
	// chunkExpansionMax limits the uncompressed size of a packed chunk, as a multiple of the chunk size. It bounds the
	// time between two chunks if the rows compress very well.
	chunkExpansionMax = 64
)

// Selection is the set of records that make up the state at one checkpoint: the readable versions of the
// users' keys, the history from the compact revision on, and the newest version of all other rows.
type Selection struct {
	// Versions counts the selected versions of the users' keys. VersionBytes is the size of their values,
	// and of the keys of the tombstones among them.
	Versions, VersionBytes int64

	store   *Store
	at      engine.Stamp
	compact int64
	// words is a sparse bitmap of sequence numbers, without the history. order has its sorted keys.
	words map[uint64]uint64
	order []uint64
	// alone is the part of that bitmap for which segment.Alone is true.
	alone map[uint64]uint64
}

// Select finds the state at a stamp in the index. meta describes that state, and floor is the stamp of its
// compact revision. Select stops if proceed returns an error. The caller must keep the state from being
// purged while it uses the Selection.
func (s *Store) Select(at, floor engine.Stamp, meta row.Meta, proceed func() error) (*Selection, error) {
	sel := &Selection{store: s, at: at, compact: max(meta.Compact, 0), words: make(map[uint64]uint64), alone: make(map[uint64]uint64)}
	it := iterator{entries: s.newCursor(engine.IterOptions{At: at, AllVersions: true})}
	defer it.Close()
	var previous entry
	var walked, keys int64
	for e := it.entries.next(); e != nil; e = it.entries.next() {
		if walked++; walked%selectStepRows == 0 {
			if err := proceed(); err != nil {
				return nil, err
			}
		}
		newest := !bytes.Equal(e.key, previous.key)
		selected := newest && e.size > 0
		if e.key[0] == row.PrefixKey {
			if selected {
				keys++
			}
			if selected = (newest || previous.stamp > floor) && (e.size > 0 || e.stamp >= floor); selected {
				if err := sel.countVersion(&it, e); err != nil {
					return nil, err
				}
			}
		}
		if previous = *e; selected {
			sel.add(e)
		}
	}
	if err := it.Err(); err != nil {
		return nil, err
	}
	if keys != meta.Keys {
		return nil, fmt.Errorf("%w: the store holds %d keys instead of %d", engine.ErrCorrupt, keys, meta.Keys)
	}
	sel.order = slices.Sorted(maps.Keys(sel.words))
	return sel, nil
}

func (s *Selection) add(e *entry) {
	word, bit := e.seq/64, uint64(1)<<(e.seq%64)
	if s.words[word] |= bit; segment.Alone(e.size) {
		s.alone[word] |= bit
	}
}

func (s *Selection) countVersion(it *iterator, e *entry) (err error) {
	s.Versions++
	switch {
	case e.size > 0:
		s.VersionBytes += int64(e.size)
	case len(e.key) <= int(s.store.head):
		s.VersionBytes += int64(len(e.key))
	default: // only the record has the whole key
		_, err = it.read(e)
		s.VersionBytes += int64(len(it.row.Key))
	}
	return err
}

// firstFrom returns the lowest sequence number in the bitmap at or above seq, or math.MaxUint64.
func (s *Selection) firstFrom(seq uint64) uint64 {
	if word := s.words[seq/64] >> (seq % 64); word != 0 {
		return seq + uint64(bits.TrailingZeros64(word))
	}
	i, _ := slices.BinarySearch(s.order, seq/64+1)
	if i == len(s.order) {
		return math.MaxUint64
	}
	return s.order[i]*64 + uint64(bits.TrailingZeros64(s.words[s.order[i]]))
}

// Each calls each with the rows from a sequence number on. It reads the segments sequentially, so the rows
// have the order that Append requires. The bytes of a row are valid only during the call.
func (s *Selection) Each(from uint64, each func(seq uint64, r engine.Row) error) error {
	var key []byte
	return s.eachRecord(s.store.log.NewReader(), from, nil, func(r *segment.Record) error {
		key = append(append(key[:0], r.Kind), r.Name...)
		return each(r.Seq, engine.Row{Key: key, Value: r.Value, Stamp: engine.Stamp(r.Stamp)})
	})
}

// Dictionaries returns the compression dictionaries of the segments, for Chunk.Dictionaries.
func (s *Selection) Dictionaries() [][]byte { return s.store.log.Dictionaries() }

// EachPacked is like Each, but packs the rows for Chunk.Blocks. dictionaries are the IDs of the dictionaries that the
// receiver has. EachPacked calls each whenever it has chunkBytes of blocks, with the sequence number at which a later call
// can continue. It returns the remaining blocks. The blocks of a call are valid only during that call.
func (s *Selection) EachPacked(from uint64, dictionaries []uint32, chunkBytes int, each func(blocks []byte, next uint64) error) (rest []byte, err error) {
	reader, p := s.store.log.NewReader(), segment.Packer{Dictionaries: dictionaries, Wanted: s.has}
	passOn := func(seq uint64) error {
		if bytes, plainBytes, next := p.Packed(); next > seq+1 || max(bytes, plainBytes/chunkExpansionMax) < chunkBytes {
			return nil
		}
		return each(p.Take(), seq+1)
	}
	err = s.eachRecord(reader, from, func(seq uint64) (bool, error) {
		if taken, err := p.AddAlone(reader, seq); !taken {
			return false, err
		}
		return true, passOn(seq)
	}, func(r *segment.Record) error {
		p.Add(reader, r)
		return passOn(r.Seq)
	})
	return p.Take(), err
}

// has reports whether a record is selected.
func (s *Selection) has(r *segment.Record) bool {
	if r.Kind != row.PrefixHistory {
		return s.words[r.Seq/64]&(1<<(r.Seq%64)) != 0
	}
	return engine.Stamp(r.Stamp) <= s.at && int64(binary.BigEndian.Uint64(r.Name)) >= s.compact
}

// eachRecord calls each with the selected records from a sequence number on. It fails if the segments lack one.
// Before it reads a record that is alone in its block, it may offer the record's number to take, unless take is nil.
// If take returns true, each does not get the record.
func (s *Selection) eachRecord(reader *segment.Reader, from uint64, take func(seq uint64) (bool, error), each func(*segment.Record) error) error {
	var record segment.Record
	if err := reader.SeekRevision(s.compact); err != nil {
		return err
	}
	history := uint64(math.MaxUint64) // no selected history row lies before it
	if err := reader.Next(&record); err == nil {
		history = record.Seq
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	for wanted := s.firstFrom(from); ; from = record.Seq + 1 {
		from = max(from, min(wanted, history))
		if take != nil && from == wanted && s.alone[wanted/64]&(1<<(wanted%64)) != 0 {
			if taken, err := take(wanted); err != nil {
				return err
			} else if taken {
				record.Seq, wanted = wanted, s.firstFrom(wanted+1)
				continue
			}
		}
		reader.Seek(from)
		err := reader.Next(&record)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		switch ended := err != nil || engine.Stamp(record.Stamp) > s.at; {
		case ended && wanted == math.MaxUint64:
			return s.store.Err()
		case ended || record.Seq > wanted:
			return fmt.Errorf("%w: the segments lack record %d", engine.ErrCorrupt, wanted)
		}
		if record.Seq == wanted {
			wanted = s.firstFrom(wanted + 1)
		} else if !s.has(&record) {
			continue
		}
		if err := each(&record); err != nil {
			return err
		}
	}
}
