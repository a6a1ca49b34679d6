package auth

import "github.com/tidwall/btree"

// tree is an immutable map from names to values, and nil is the empty tree. A change copies a logarithmic number of nodes
// and shares the rest.
type tree[V any] struct{ entries sortedEntries }

// sortedEntries is a B-tree. If a field had the B-tree's generic type, or a generic function created it, each package
// that imports this one would compile all of the B-tree's methods again.
type sortedEntries interface {
	Len() int
	Get(key entry) (entry, bool)
	Scan(visit func(entry) bool)
	Set(item entry) (entry, bool)
	Delete(key entry) (entry, bool)
}

type entry struct {
	name  string
	value any // the tree's *V
}

// cloneEntries returns a B-tree that shares the nodes of from until it changes them. A nil from is empty.
func cloneEntries(from sortedEntries) sortedEntries {
	existing, ok := from.(*btree.BTreeG[entry])
	if ok {
		return existing.Copy()
	}
	return btree.NewBTreeG(func(a, b entry) bool { return a.name < b.name })
}

// treeOf returns a tree with the entries of m.
func treeOf[V any](m map[string]*V) *tree[V] {
	entries := cloneEntries(nil)
	for name, value := range m {
		entries.Set(entry{name, value})
	}
	return &tree[V]{entries}
}

// get returns the value of a name, or nil.
func (t *tree[V]) get(name string) *V {
	if t == nil {
		return nil
	}
	found, _ := t.entries.Get(entry{name: name})
	value, _ := found.value.(*V)
	return value
}

// with returns a tree in which a name has a value. A nil value removes the name.
func (t *tree[V]) with(name string, value *V) *tree[V] {
	if t == nil {
		t = treeOf[V](nil)
	}
	entries := cloneEntries(t.entries)
	if value == nil {
		entries.Delete(entry{name: name})
	} else {
		entries.Set(entry{name, value})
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
	t.entries.Scan(func(e entry) bool {
		names = append(names, e.name)
		return true
	})
	return names
}
