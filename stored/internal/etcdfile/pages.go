package etcdfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"math"
	"slices"
)

// These constants belong to version 2 of bbolt's file format.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2
	noFreelist  = math.MaxUint64 // bbolt finds the free pages when it opens the file

	branchPage, leafPage, metaPage = 1, 2, 4
	bucketElement                  = 1

	metaPages    = 2
	headerBytes  = 16
	elementBytes = 16
)

const (
	pageBytes = 4 << 10
	// leafBytes is the size at which a leaf ends. Each leaf wastes at most one page.
	leafBytes = 128 << 10
	// childrenMax lets a branch of revisions fit in one page.
	childrenMax = 112
)

var (
	native   = binary.NativeEndian
	zeroPage [pageBytes]byte
)

// pageWriter writes a bbolt database from its first byte to its last, which bbolt itself cannot do. The
// meta pages come first and hold the file's size, so the caller reserves room for all records beforehand.
// The leaves, the branches, the unused pages and the list of buckets follow in that order.
type pageWriter struct {
	trees       map[string]*tree
	out         io.Writer
	next, pages int64 // the ID of the next page, and the number of all pages
	head        []byte
}

// tree is one bucket.
type tree struct {
	reserved, keyBytesMax int64

	leaf   node
	last   []byte  // the latest key
	leaves []child // already written
}

type child struct {
	key  []byte
	page int64
}

// node is a leaf or a branch. data holds the keys and values of its elements.
type node struct {
	elements []element
	data     []byte
}

type element struct {
	flags, keyBytes, valueBytes uint32
	page                        int64 // in a branch
}

func (n *node) add(e element, key, value []byte) {
	e.keyBytes, e.valueBytes = uint32(len(key)), uint32(len(value))
	n.elements, n.data = append(n.elements, e), append(append(n.data, key...), value...)
}

func (n *node) bytes() int64 { return int64(len(n.elements)*elementBytes + len(n.data)) }

func divideUp(a, b int64) int64 { return (a + b - 1) / b }

// reserve creates a bucket if necessary, and makes room for records with keys of at most keyBytes each
// and values of at most valueBytes in total.
func (w *pageWriter) reserve(bucket string, records, keyBytes, valueBytes int64) {
	t := w.trees[bucket]
	if t == nil {
		t = &tree{}
		w.trees[bucket] = t
	}
	t.reserved += records*(elementBytes+keyBytes) + valueBytes
	t.keyBytesMax = max(t.keyBytesMax, keyBytes)
}

// size returns the bytes of the file, which suffice for the reserved records in any order of sizes.
func (w *pageWriter) size() int64 {
	pages := int64(metaPages + 1)
	for _, t := range w.trees {
		nodes := t.reserved/leafBytes + 1
		pages += (t.reserved+nodes*headerBytes)/pageBytes + nodes
		for nodes > 1 {
			branchBytes := headerBytes + min(nodes, childrenMax)*(elementBytes+t.keyBytesMax)
			nodes = divideUp(nodes, childrenMax)
			pages += nodes * divideUp(branchBytes, pageBytes)
		}
	}
	return pages * pageBytes
}

// begin ends the reservations and writes the meta pages.
func (w *pageWriter) begin(out io.Writer) error {
	w.out, w.pages = out, w.size()/pageBytes
	for transaction := range uint64(metaPages) {
		var meta []byte
		for _, field := range []uint32{boltMagic, boltVersion, pageBytes, 0} { // the last field has flags
			meta = native.AppendUint32(meta, field)
		}
		meta = appendBucket(meta, w.pages-1)
		for _, field := range []uint64{noFreelist, uint64(w.pages), transaction} {
			meta = native.AppendUint64(meta, field)
		}
		sum := fnv.New64a()
		sum.Write(meta)
		if _, err := w.write(metaPage, &node{data: native.AppendUint64(meta, sum.Sum64())}); err != nil {
			return err
		}
	}
	return nil
}

// appendBucket appends a bucket's root page and its sequence, which etcd does not use.
func appendBucket(b []byte, root int64) []byte {
	return native.AppendUint64(native.AppendUint64(b, uint64(root)), 0)
}

// put copies a record. The keys of each bucket must ascend.
func (w *pageWriter) put(bucket string, key, value []byte) error {
	t := w.trees[bucket]
	if bytes.Compare(key, t.last) <= 0 {
		return fmt.Errorf("etcdfile: key %.80q of bucket %s is out of order", key, bucket)
	}
	t.last = append(t.last[:0], key...)
	if t.leaf.add(element{}, key, value); t.leaf.bytes() < leafBytes {
		return nil
	}
	return w.writeLeaf(t)
}

func (w *pageWriter) writeLeaf(t *tree) error {
	leaf, err := w.write(leafPage, &t.leaf)
	t.leaves = append(t.leaves, leaf)
	t.leaf = node{t.leaf.elements[:0], t.leaf.data[:0]}
	return err
}

// write appends a node to the file, and returns the entry for its parent.
func (w *pageWriter) write(kind uint16, n *node) (child, error) {
	written, size := child{page: w.next}, headerBytes+n.bytes()
	pages := divideUp(size, pageBytes)
	if w.next += pages; w.next > w.pages {
		return written, errors.New("etcdfile: the records exceed the computed size of the snapshot")
	}
	b := native.AppendUint16(native.AppendUint64(w.head[:0], uint64(written.page)), kind)
	b = native.AppendUint32(native.AppendUint16(b, uint16(len(n.elements))), uint32(pages-1))
	distance := uint32(len(n.elements) * elementBytes) // from an element to its key
	for i, e := range n.elements {
		if i == 0 {
			written.key = bytes.Clone(n.data[:e.keyBytes])
		}
		if kind == branchPage {
			b = native.AppendUint32(native.AppendUint32(b, distance), e.keyBytes)
			b = native.AppendUint64(b, uint64(e.page))
		} else {
			b = native.AppendUint32(native.AppendUint32(b, e.flags), distance)
			b = native.AppendUint32(native.AppendUint32(b, e.keyBytes), e.valueBytes)
		}
		distance += e.keyBytes + e.valueBytes - elementBytes
	}
	w.head = b
	for _, part := range [][]byte{b, n.data, zeroPage[:pages*pageBytes-size]} {
		if _, err := w.out.Write(part); err != nil {
			return written, err
		}
	}
	return written, nil
}

// finishTree writes a bucket's last leaf and its branches, and returns its root page. The branches of a
// level share the children evenly, because bbolt requires at least two in each.
func (w *pageWriter) finishTree(t *tree) (root int64, err error) {
	if len(t.leaf.elements) > 0 || len(t.leaves) == 0 {
		if err := w.writeLeaf(t); err != nil {
			return 0, err
		}
	}
	level := t.leaves
	for len(level) > 1 {
		parents := make([]child, divideUp(int64(len(level)), childrenMax))
		for i := range parents {
			var branch node
			for _, c := range level[i*len(level)/len(parents) : (i+1)*len(level)/len(parents)] {
				branch.add(element{page: c.page}, c.key, nil)
			}
			if parents[i], err = w.write(branchPage, &branch); err != nil {
				return 0, err
			}
		}
		level = parents
	}
	return level[0].page, nil
}

// finish writes the rest of the file.
func (w *pageWriter) finish() error {
	var list node
	for _, name := range slices.Sorted(maps.Keys(w.trees)) {
		root, err := w.finishTree(w.trees[name])
		if err != nil {
			return err
		}
		list.add(element{flags: bucketElement}, []byte(name), appendBucket(nil, root))
	}
	for w.next < w.pages-1 {
		if _, err := w.write(leafPage, &node{}); err != nil {
			return err
		}
	}
	_, err := w.write(leafPage, &list)
	return err
}
