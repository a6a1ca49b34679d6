package segment

import (
	"errors"
	"slices"
)

// Dictionaries returns the dictionaries that the segments use, the one with the latest use last. The caller
// must not change them.
func (l *Log) Dictionaries() (contents [][]byte) {
	var ids []dictionaryID
	for _, info := range slices.Backward(l.Segments()) {
		for _, id := range slices.Backward(info.Dictionaries) {
			if dict, ok := l.dictionaries.all()[id]; ok && !slices.Contains(ids, id) && len(ids) < dictionariesMax {
				ids, contents = append(ids, id), append(contents, dict.content)
			}
		}
	}
	slices.Reverse(contents)
	return contents
}

// DictionaryIDs returns the IDs by which blocks refer to some dictionaries.
func DictionaryIDs(contents [][]byte) (ids []uint32) {
	for _, content := range contents {
		ids = append(ids, uint32(idOf(content)))
	}
	return ids
}

// Packer encodes some records of a log as blocks, for a Loader of another log. It copies a compressed block
// unchanged if all its records are wanted and the Loader has its dictionary. All other records go into
// uncompressed blocks of any size.
type Packer struct {
	// Dictionaries are the IDs of the dictionaries that the Loader has.
	Dictionaries []uint32
	// Wanted reports whether a record will be passed to Add.
	Wanted func(*Record) bool

	blocks []byte
	saved  int     // by their compression
	open   int     // the length of the last block, if it takes more records
	last   numbers // of the last record in that block
	next   uint64  // the records below it are packed
}

// Add takes the record that a Reader has just returned.
func (p *Packer) Add(r *Reader, record *Record) {
	if record.Seq < p.next || p.addBlock(&r.block, record) {
		return
	}
	start := len(p.blocks)
	if p.open == 0 {
		p.blocks, p.last = append(p.blocks, make([]byte, headerBytes)...), numbers{}
	}
	p.blocks, p.last = appendRecord(p.blocks, record, p.last), record.numbers()
	p.open, p.next = p.open+len(p.blocks)-start, record.Seq+1
}

// AddAlone takes a record for which Alone is true, and does not decode it. If it returns false, the caller must read
// the record and call Add.
func (p *Packer) AddAlone(r *Reader, seq uint64) (bool, error) {
	stored, err := r.storedAt(seq)
	if stored == nil || !p.accepts(stored) {
		return false, err
	}
	p.copyBlock(stored, seq)
	return true, nil
}

// Packed returns the size of the blocks since the last Take, their uncompressed size, and the sequence number after
// their last record. Add may not have received that record yet.
func (p *Packer) Packed() (bytes, plainBytes int, next uint64) {
	return len(p.blocks), len(p.blocks) + p.saved, p.next
}

var errUnwanted = errors.New("the record is not wanted")

// addBlock copies the block that begins with a record. It returns false if the block cannot stay unchanged.
func (p *Packer) addBlock(b *block, first *Record) bool {
	if first.Seq != b.from || !p.accepts(b.stored) {
		return false
	}
	var last uint64
	err := eachRecord(b.payload, func(r *Record) error {
		if last = r.Seq; !p.Wanted(r) {
			return errUnwanted
		}
		return nil
	})
	if err != nil {
		return false // the Reader reports a malformed record when it gets there
	}
	p.copyBlock(b.stored, last)
	return true
}

// accepts reports whether a block is compressed in a way that the Loader can decode.
func (p *Packer) accepts(stored []byte) bool {
	if !isCompressed(stored) {
		return false
	}
	_, id, _, size := splitCompressed(stored)
	return size >= 0 && (id == 0 || slices.Contains(p.Dictionaries, uint32(id)))
}

// copyBlock adds an accepted block, given the sequence number of its last record.
func (p *Packer) copyBlock(stored []byte, last uint64) {
	p.finishBlock()
	_, _, data, size := splitCompressed(stored)
	p.blocks, p.saved, p.next = append(p.blocks, stored...), p.saved+size-len(data), last+1
}

func (p *Packer) finishBlock() {
	if p.open > 0 {
		fillHeader(p.blocks[len(p.blocks)-p.open:], 0)
	}
	p.open = 0
}

// Take returns the blocks since the last call. They are valid until the next Add.
func (p *Packer) Take() []byte {
	p.finishBlock()
	blocks := p.blocks
	p.blocks, p.saved = p.blocks[:0], 0
	return blocks
}
