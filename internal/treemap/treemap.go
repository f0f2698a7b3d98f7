// Package treemap provides an immutable map with sorted string keys.
//
// A change returns a new map, which shares all but a logarithmic number of nodes with the old one.
// Versions are therefore cheap both to keep and to compare. The map is an AVL tree.
package treemap

import (
	"iter"
	"strings"
)

// Map maps strings to values. The zero value is empty. It is safe for concurrent use. Two maps
// that are == have the same contents, but the converse does not hold.
type Map[V comparable] struct {
	root *node[V]
	len  int
}

type node[V comparable] struct {
	key         string
	left, right *node[V]
	value       V
	height      int
}

// Len returns the number of keys.
func (m Map[V]) Len() int { return m.len }

// Get returns the value of a key, or the zero value and false.
func (m Map[V]) Get(key string) (value V, found bool) {
	for n := m.root; n != nil; {
		switch order := strings.Compare(key, n.key); {
		case order < 0:
			n = n.left
		case order > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	return value, false
}

// With returns a map in which key has value.
func (m Map[V]) With(key string, value V) Map[V] {
	if _, found := m.Get(key); !found {
		m.len++
	}
	m.root = m.root.with(key, value)
	return m
}

// Without returns a map that lacks key.
func (m Map[V]) Without(key string) Map[V] {
	if _, found := m.Get(key); found {
		m.root = m.root.without(key)
		m.len--
	}
	return m
}

// From yields the keys that are not below first, in order, with their values.
func (m Map[V]) From(first string) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) { m.root.walk(first, yield) }
}

// All yields the keys in order, with their values.
func (m Map[V]) All() iter.Seq2[string, V] { return m.From("") }

// Values yields the values in the order of their keys.
func (m Map[V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		m.root.walk("", func(_ string, value V) bool { return yield(value) })
	}
}

// Diff calls differs, in order, for each key whose value is not the same in both maps. A missing
// value is passed as zero. If the maps are versions of one map, the work grows with the number of
// changes between them, and only logarithmically with their size.
func Diff[V comparable](was, now Map[V], differs func(key string, was, now V)) {
	diff(was.root, now.root, differs)
}

func diff[V comparable](was, now *node[V], differs func(key string, was, now V)) {
	var none V
	switch {
	case was == now:
	case was == nil:
		now.walk("", func(key string, value V) bool {
			differs(key, none, value)
			return true
		})
	default:
		below, match, above := now.split(was.key)
		diff(was.left, below, differs)
		if match == nil {
			differs(was.key, was.value, none)
		} else if match.value != was.value {
			differs(was.key, was.value, match.value)
		}
		diff(was.right, above, differs)
	}
}

// split divides a tree at a key. The parts are not balanced, so that they keep every subtree that
// lies wholly on one side.
func (n *node[V]) split(key string) (below, match, above *node[V]) {
	switch {
	case n == nil:
		return nil, nil, nil
	case key < n.key:
		below, match, above = n.left.split(key)
		return below, match, n.over(above, n.right)
	case key > n.key:
		below, match, above = n.right.split(key)
		return n.over(n.left, below), match, above
	}
	return n.left, n, n.right
}

// walk reports whether yield has accepted all keys from first on.
func (n *node[V]) walk(first string, yield func(string, V) bool) bool {
	switch {
	case n == nil:
		return true
	case n.key < first:
		return n.right.walk(first, yield)
	}
	return n.left.walk(first, yield) && yield(n.key, n.value) && n.right.walk("", yield)
}

func (n *node[V]) with(key string, value V) *node[V] {
	switch {
	case n == nil:
		return &node[V]{key: key, value: value, height: 1}
	case key < n.key:
		return n.balancedOver(n.left.with(key, value), n.right)
	case key > n.key:
		return n.balancedOver(n.left, n.right.with(key, value))
	case value == n.value:
		return n
	}
	changed := *n
	changed.value = value
	return &changed
}

// without removes a key that is in the tree.
func (n *node[V]) without(key string) *node[V] {
	switch {
	case key < n.key:
		return n.balancedOver(n.left.without(key), n.right)
	case key > n.key:
		return n.balancedOver(n.left, n.right.without(key))
	case n.right == nil:
		return n.left
	}
	next := n.right
	for next.left != nil {
		next = next.left
	}
	return next.balancedOver(n.left, n.right.without(next.key))
}

// over returns a node with the key and value of n, and the given children.
func (n *node[V]) over(left, right *node[V]) *node[V] {
	if left == n.left && right == n.right {
		return n
	}
	height := 1 + max(heightOf(left), heightOf(right))
	return &node[V]{key: n.key, value: n.value, left: left, right: right, height: height}
}

// balancedOver is like over for children whose heights differ by up to two. It rotates the result,
// so that they differ by at most one.
func (n *node[V]) balancedOver(left, right *node[V]) *node[V] {
	switch lean := heightOf(right) - heightOf(left); {
	case lean < -1:
		if inner := left.right; heightOf(inner) > heightOf(left.left) {
			return inner.over(left.over(left.left, inner.left), n.over(inner.right, right))
		}
		return left.over(left.left, n.over(left.right, right))
	case lean > 1:
		if inner := right.left; heightOf(inner) > heightOf(right.right) {
			return inner.over(n.over(left, inner.left), right.over(inner.right, right.right))
		}
		return right.over(n.over(left, right.left), right.right)
	}
	return n.over(left, right)
}

func heightOf[V comparable](n *node[V]) int {
	if n == nil {
		return 0
	}
	return n.height
}
