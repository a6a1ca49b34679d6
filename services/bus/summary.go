package bus

import (
	"bytes"
	"maps"
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// Limits of a summary. It must fit in a message of any transport.
const (
	summaryBytesMax       = 64 << 10
	summaryPrefixBytesMax = 256
	// summaryOverheadBytes is what a prefix counts beside its bytes.
	summaryOverheadBytes = 16
)

// Summarizer collects the keys of a batch whose events are omitted. When the keys exceed summaryBytesMax, it shortens
// all of them until the distinct prefixes fit. It is not safe for concurrent use.
type Summarizer struct {
	prefixes map[string]struct{}
	length   int
	bytes    int
}

// NewSummarizer returns a Summarizer without keys.
func NewSummarizer() *Summarizer {
	return &Summarizer{prefixes: make(map[string]struct{}), length: summaryPrefixBytesMax}
}

// Add adds a key. It keeps no reference to the key's bytes.
func (s *Summarizer) Add(key []byte) {
	s.insert(key)
	for s.bytes > summaryBytesMax {
		longer, longest := s.prefixes, 0
		for p := range longer {
			longest = max(longest, len(p))
		}
		s.prefixes, s.length, s.bytes = make(map[string]struct{}), longest-1, 0
		for p := range longer {
			s.insert([]byte(p))
		}
	}
}

func (s *Summarizer) insert(key []byte) {
	prefix := cut(key, s.length)
	if _, ok := s.prefixes[string(prefix)]; !ok {
		s.prefixes[string(prefix)] = struct{}{}
		s.bytes += len(prefix) + summaryOverheadBytes
	}
}

// Summary returns the summary of the keys that were added.
func (s *Summarizer) Summary() *buspb.KeySummary {
	summary := &buspb.KeySummary{Length: uint32(s.length)}
	for _, p := range slices.Sorted(maps.Keys(s.prefixes)) {
		summary.Prefixes = append(summary.Prefixes, []byte(p))
	}
	return summary
}

// MayHold reports whether a summary may describe a key in [lo, hi). An empty hi is no bound. A nil summary may
// describe any key.
func MayHold(s *buspb.KeySummary, lo, hi []byte) bool {
	if s == nil {
		return true
	}
	// Cutting keeps the order, and a prefix is never above its key.
	lo = cut(lo, int(s.Length))
	i := sort.Search(len(s.Prefixes), func(i int) bool { return bytes.Compare(s.Prefixes[i], lo) >= 0 })
	return i < len(s.Prefixes) && (len(hi) == 0 || bytes.Compare(s.Prefixes[i], hi) < 0)
}

func cut(key []byte, length int) []byte { return key[:min(len(key), length)] }
