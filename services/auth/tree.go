package auth

import "github.com/tidwall/btree"

// tree is an immutable map from names to values, and nil is the empty tree. A change copies a logarithmic number of nodes
// and shares the rest.
type tree[V any] struct{ entries *btree.BTreeG[entry[V]] }

type entry[V any] struct {
	name  string
	value *V
}

// treeOf returns a tree with the entries of m.
func treeOf[V any](m map[string]*V) *tree[V] {
	entries := btree.NewBTreeG(func(a, b entry[V]) bool { return a.name < b.name })
	for name, value := range m {
		entries.Set(entry[V]{name, value})
	}
	return &tree[V]{entries}
}

// get returns the value of a name, or nil.
func (t *tree[V]) get(name string) *V {
	if t == nil {
		return nil
	}
	found, _ := t.entries.Get(entry[V]{name: name})
	return found.value
}

// with returns a tree in which a name has a value. A nil value removes the name.
func (t *tree[V]) with(name string, value *V) *tree[V] {
	if t == nil {
		t = treeOf[V](nil)
	}
	entries := t.entries.Copy()
	if value == nil {
		entries.Delete(entry[V]{name: name})
	} else {
		entries.Set(entry[V]{name, value})
	}
	if entries.Len() == 0 {
		return nil
	}
	return &tree[V]{entries}
}

// names returns all names in order.
func (t *tree[V]) names() (names []string) {
	if t == nil {
		return nil
	}
	t.entries.Scan(func(e entry[V]) bool {
		names = append(names, e.name)
		return true
	})
	return names
}
