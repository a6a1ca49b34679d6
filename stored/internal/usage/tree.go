package usage

import (
	"bytes"
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

type space = gatewaypb.Space

func totalBytes(s *space) int64 { return s.LiveBytes + s.HistoryBytes }

// tree sums keys by prefix. The keys arrive in order, so a prefix is complete at the first key outside it. Dropping a
// small prefix at that point changes no other figure.
type tree struct {
	depth, limit int
	open         []*space // the requested prefix, and the prefixes of the last key
	report       gatewaypb.UsageReport
	unpruned     int   // prefixes that were kept since the last prune
	droppedBytes int64 // the size up to which prune drops prefixes
}

func newTree(prefix []byte, depth, limit int) *tree {
	return &tree{depth: depth, limit: limit, open: []*space{{Name: prefix}}}
}

func (t *tree) deepest() *space { return t.open[len(t.open)-1] }

// add counts a key. It keeps no reference to it.
func (t *tree) add(key *space) {
	if key.Versions == 0 {
		return
	}
	name := key.Name[:min(len(key.Name), nameBytesMax)]
	for !bytes.HasPrefix(name, t.deepest().Name) {
		t.closeDeepest()
	}
	for len(t.open) <= t.depth {
		from := len(t.deepest().Name)
		slash := bytes.IndexByte(name[from:], '/')
		if slash < 0 {
			break
		}
		t.open = append(t.open, &space{Name: bytes.Clone(name[:from+slash+1])})
	}
	addTo(t.deepest(), key)
	if key.Keys > 0 {
		t.rankKey(&t.report.LargestKeys, key, (*space).GetLiveBytes)
	}
	if key.Versions > 1 {
		t.rankKey(&t.report.MostVersions, key, (*space).GetVersions)
	}
}

func addTo(sum, s *space) {
	sum.Keys += s.Keys
	sum.LiveBytes += s.LiveBytes
	sum.HistoryBytes += s.HistoryBytes
	sum.Versions += s.Versions
}

// rank inserts s into a list in descending order, within the limit. It returns the index of s, or false.
func (t *tree) rank(list *[]*space, s *space, by func(*space) int64) (int, bool) {
	l := *list
	i := sort.Search(len(l), func(i int) bool { return by(l[i]) < by(s) })
	if i == t.limit {
		return 0, false
	}
	*list = slices.Insert(l[:min(len(l), t.limit-1)], i, s)
	return i, true
}

// rankKey is rank for a copy of the key.
func (t *tree) rankKey(list *[]*space, key *space, by func(*space) int64) {
	if i, ok := t.rank(list, key, by); ok {
		kept := &space{Name: bytes.Clone(key.Name[:min(len(key.Name), nameBytesMax)])}
		if len(key.Name) > nameBytesMax {
			kept.Name = append(kept.Name, "…"...)
		}
		addTo(kept, key)
		(*list)[i] = kept
	}
}

func (t *tree) closeDeepest() {
	child := t.deepest()
	t.open = t.open[:len(t.open)-1]
	parent := t.deepest()
	if addTo(parent, child); len(parent.Children) == t.limit {
		parent.OmittedChildren++
	}
	if _, kept := t.rank(&parent.Children, child, totalBytes); kept {
		if t.unpruned++; t.unpruned == deepPrefixesMax {
			t.prune()
		}
	}
}

// prune drops the smallest complete prefixes below the first level, until at most deepPrefixesMax remain.
func (t *tree) prune() {
	t.unpruned = 0
	parents := slices.Concat(t.open[0].Children, t.open[1:])
	var sizes []int64
	for i := 0; i < len(parents); i++ {
		for _, child := range parents[i].Children {
			parents, sizes = append(parents, child), append(sizes, totalBytes(child))
		}
	}
	if len(sizes) > deepPrefixesMax {
		slices.Sort(sizes)
		t.droppedBytes = max(t.droppedBytes, sizes[len(sizes)-deepPrefixesMax-1])
	}
	for _, p := range parents {
		before := len(p.Children)
		p.Children = slices.DeleteFunc(p.Children, func(s *space) bool { return totalBytes(s) <= t.droppedBytes })
		p.OmittedChildren += int64(before - len(p.Children))
	}
}

func (t *tree) finish() *gatewaypb.UsageReport {
	for len(t.open) > 1 {
		t.closeDeepest()
	}
	t.prune()
	t.report.Total = t.open[0]
	return &t.report
}
