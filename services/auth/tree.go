package auth

import "math/rand/v2"

// tree is an immutable map from names to values, and nil is the empty tree. A change copies a logarithmic number of nodes
// and shares the rest. It is a randomized binary search tree (Martínez and Roura, 1998). No result depends on its shape.
type tree[V any] struct {
	name        string
	value       *V
	left, right *tree[V]
	count       int
}

// treeOf returns a balanced tree with the entries of m.
func treeOf[V any](m map[string]*V) *tree[V] { return balanced(Names(m), m) }

func balanced[V any](names []string, m map[string]*V) *tree[V] {
	if len(names) == 0 {
		return nil
	}
	middle := len(names) / 2
	root := tree[V]{name: names[middle], value: m[names[middle]]}
	return root.over(balanced(names[:middle], m), balanced(names[middle+1:], m))
}

// over returns a copy of the root with other subtrees.
func (t *tree[V]) over(left, right *tree[V]) *tree[V] {
	return &tree[V]{name: t.name, value: t.value, left: left, right: right, count: left.len() + 1 + right.len()}
}

func (t *tree[V]) len() int {
	if t == nil {
		return 0
	}
	return t.count
}

// get returns the value of a name, or nil.
func (t *tree[V]) get(name string) *V {
	for t != nil {
		switch {
		case name == t.name:
			return t.value
		case name < t.name:
			t = t.left
		default:
			t = t.right
		}
	}
	return nil
}

// with returns a tree in which a name has a value. A nil value removes the name.
func (t *tree[V]) with(name string, value *V) *tree[V] {
	below, above := t.split(name)
	if value != nil {
		below = below.join(&tree[V]{name: name, value: value, count: 1})
	}
	return below.join(above)
}

// split returns the entries below a name and the entries above it.
func (t *tree[V]) split(name string) (below, above *tree[V]) {
	switch {
	case t == nil:
		return nil, nil
	case name == t.name:
		return t.left, t.right
	case name < t.name:
		below, above = t.left.split(name)
		return below, t.over(above, t.right)
	}
	below, above = t.right.split(name)
	return t.over(t.left, below), above
}

// join returns the entries of both trees. All names of t must be below those of above.
func (t *tree[V]) join(above *tree[V]) *tree[V] {
	switch {
	case t == nil:
		return above
	case above == nil:
		return t
	case rand.IntN(t.count+above.count) < t.count:
		return t.over(t.left, t.right.join(above))
	}
	return above.over(t.join(above.left), above.right)
}

// appendNames appends all names in order.
func (t *tree[V]) appendNames(names []string) []string {
	if t == nil {
		return names
	}
	names = append(t.left.appendNames(names), t.name)
	return t.right.appendNames(names)
}
