package segment

import (
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/s2"
)

const (
	// trialsPerSegment is how many blocks of a segment are trials while the log has no dictionary.
	// With n dictionaries, trials are 1+n*trialSlowdown times as far apart.
	trialsPerSegment = 2048
	trialSlowdown    = 8
	// trialsPerSample is how many trials pass for each one that is copied to the next candidate.
	// It is prime, so that the samples of alternating kinds of values include each kind.
	trialsPerSample = 7
	// samplesMin is the least number of blocks in a dictionary.
	samplesMin = 4
)

// trainer adapts the dictionary to the data. In each round it concatenates some blocks to a candidate,
// and tries the previous round's candidate on some blocks. A candidate that saves an eighth is proposed.
type trainer struct {
	dictionaries *dictionaries
	segmentBytes int64

	// current is the ID of the dictionary with which the candidate competes.
	current atomic.Uint32

	mu      sync.Mutex // guards the fields below
	wait    int64      // bytes until the next trial
	trials  int
	samples []byte

	candidate []byte
	encoder   encoder // of candidate
	// The stored sizes of this round's trials.
	currentBytes, candidateBytes int
}

// proposal is a dictionary that the log should adopt.
type proposal struct {
	content []byte
	encoder encoder
}

// observe takes a payload and the size to which a dictionary has compressed it. It returns a proposal, or nil.
// It ignores the payload if the dictionary is outdated, or if another worker is using the trainer.
func (t *trainer) observe(plain []byte, compressed int, id dictionaryID) (better *proposal) {
	if !t.mu.TryLock() {
		return nil
	}
	defer t.mu.Unlock()
	if uint32(id) != t.current.Load() {
		return nil
	}
	known := t.dictionaries.all()
	if t.wait -= int64(len(plain)); t.wait > 0 || len(known) >= dictionariesMax {
		return nil
	}
	t.wait = t.segmentBytes / trialsPerSegment * int64(1+len(known)*trialSlowdown)
	if t.candidate != nil && len(plain) <= s2.MaxDictSrcOffset { // S2 uses no dictionary beyond that offset
		t.currentBytes += storedBytes(compressed, len(plain))
		t.candidateBytes += storedBytes(len(t.encoder.append(nil, plain)), len(plain))
	}
	if t.trials++; t.trials%trialsPerSample != 0 {
		return nil
	}
	size := int(min(s2.MaxDictSize, max(t.segmentBytes/8, s2.MinDictSize)))
	if t.samples = append(t.samples, plain[:min(len(plain), size/samplesMin, size-len(t.samples))]...); len(t.samples) < size {
		return nil
	}
	if _, taken := known[t.encoder.id]; !taken && t.encoder.id != 0 && t.candidateBytes < t.currentBytes-t.currentBytes/8 {
		better = &proposal{t.candidate, t.encoder}
		t.current.Store(uint32(t.encoder.id))
	}
	t.candidate, t.encoder = t.samples, newEncoder(t.samples)
	t.samples, t.currentBytes, t.candidateBytes = nil, 0, 0
	return better
}

// storedBytes is the cost of a block in a trial. Savings beyond a factor of 32 are not worth a dictionary.
func storedBytes(compressed, plain int) int {
	if worthwhile(compressed, plain) {
		return max(compressed, plain/32)
	}
	return plain
}
