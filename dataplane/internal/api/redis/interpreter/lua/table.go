package lua

import (
	"hash/maphash"
	"iter"
	"math"
	"math/bits"
	"slices"
)

// maxArrayBits limits a table's array to the keys up to 1<<maxArrayBits.
const maxArrayBits = 26

// Table uses the layout from section 4 of "The Implementation of Lua 5.0": an array, and a chained scatter table with
// Brent's variation. A Go map would be simpler, but scripts can observe the layout through the order of pairs and the
// length of a table with holes. The zero Table is empty. Its methods call no metamethods.
type Table struct {
	array      []Value     // the values of the keys from 1 on
	nodes      []node      // the length is 0 or a power of two
	lastFree   int         // the search for a free node continues downwards from this position
	lastLong   *hashedText // the last long key; nil in a read-only table, which outlives the script
	Meta       *Table
	IsReadOnly bool // scripts cannot change the table, but Set can
}

// node is an entry of the scatter table. It keeps its key when its value becomes nil, so that a traversal can continue
// there.
type node struct {
	key, value Value
	next       int // the position of the next node in the chain, or noNode
}

// noNode stands for a missing node. The positions of nodes begin at 1, so a zero node has no successor.
const noNode = 0

var addressSeed = maphash.MakeSeed()

// longKeyBytes is the length from which a table remembers the hash of a key. Hashing takes over 1 ns for each byte.
const longKeyBytes = 256

type hashedText struct {
	text string
	hash uint32
}

// hashText is the hash function of Redis's Lua, on which the order of pairs depends. It caches the hash of a long key,
// so even a lookup may write to a table that is not read-only.
func (t *Table) hashText(text string) uint32 {
	if t.lastLong != nil && t.lastLong.text == text {
		return t.lastLong.hash
	}

	hash := uint32(len(text))
	for i := len(text) - 1; i >= 0; i-- {
		hash ^= hash<<5 + hash>>2 + uint32(text[i])
	}
	if len(text) >= longKeyBytes && !t.IsReadOnly {
		t.lastLong = &hashedText{text, hash}
	}
	return hash
}

// home returns the position at which the chain of a key begins.
func (t *Table) home(key Value) int {
	mask := uint32(len(t.nodes) - 1)
	var hash uint32
	switch k := key.(type) {
	case string:
		hash = t.hashText(k)
	case float64:
		if k != 0 { // 0 and -0 are one key
			raw := math.Float64bits(k)
			hash = (uint32(raw) + uint32(raw>>32)) % (mask | 1) // Lua hashes numbers with an odd modulus
		}
	case bool:
		if k {
			hash = 1
		}
	case *Table:
		hash = uint32(maphash.Comparable(addressSeed, k))
	case *Function:
		hash = uint32(maphash.Comparable(addressSeed, k))
	case *Coroutine:
		hash = uint32(maphash.Comparable(addressSeed, k))
	}
	return int(hash&mask) + 1
}

func (t *Table) node(position int) *node { return &t.nodes[position-1] }

// find returns the position of a key's node, or noNode.
func (t *Table) find(key Value) int {
	if len(t.nodes) == 0 {
		return noNode
	}
	position := t.home(key)
	for position != noNode && t.node(position).key != key {
		position = t.node(position).next
	}
	return position
}

// arrayIndex returns the index of a key in an array of the given length, and whether the key belongs there.
func arrayIndex(key Value, length int) (int, bool) {
	n, _ := key.(float64) // any other type yields 0, which is out of range
	i := int(n)
	return i - 1, float64(i) == n && 1 <= i && i <= length
}

// Get returns the value of a key, or nil. A nil table counts as empty.
func (t *Table) Get(key Value) Value {
	if t == nil {
		return nil
	}
	if i, ok := arrayIndex(key, len(t.array)); ok {
		return t.array[i]
	}
	if position := t.find(key); position != noNode {
		return t.node(position).value
	}
	return nil
}

// At returns the value of an integer key.
func (t *Table) At(i int) Value {
	if t != nil && 1 <= i && i <= len(t.array) {
		return t.array[i-1]
	}
	return t.Get(float64(i))
}

// ShiftUp copies the value of each key from first to last to the next key.
func (t *Table) ShiftUp(first, last int) {
	for ; last >= first; last-- {
		if first >= 1 && last < len(t.array) { // the remaining keys are all in the array
			copy(t.array[first:], t.array[first-1:last])
			return
		}
		t.SetAt(last+1, t.At(last))
	}
}

// ShiftDown copies the value of each key from first to last to the previous key. first must be 2 or more.
func (t *Table) ShiftDown(first, last int) {
	if end := min(last, len(t.array)); first <= end {
		copy(t.array[first-2:], t.array[first-1:end])
		first = end + 1
	}
	for ; first <= last; first++ {
		t.SetAt(first-1, t.At(first))
	}
}

// Set stores a value. The key must be neither nil nor NaN.
func (t *Table) Set(key, value Value) { *t.slot(key) = value }

// SetAt stores the value of an integer key.
func (t *Table) SetAt(i int, value Value) {
	if 1 <= i && i <= len(t.array) {
		t.array[i-1] = value
	} else {
		t.Set(float64(i), value)
	}
}

// slot returns the place of a key's value, and adds the key if necessary.
func (t *Table) slot(key Value) *Value {
	if i, ok := arrayIndex(key, len(t.array)); ok {
		return &t.array[i]
	}

	position := t.find(key)
	if position == noNode && len(t.nodes) > 0 {
		position = t.add(key)
	}
	if position == noNode {
		t.rehash(key)
		return t.slot(key)
	}
	return &t.node(position).value
}

// add inserts a new key and returns its position, or noNode if the nodes are full.
func (t *Table) add(key Value) int {
	position := t.home(key)
	home := t.node(position)
	if home.value == nil {
		home.key = key
		return position
	}

	// The key's home is taken, so find a free node.
	for t.lastFree > 0 && t.node(t.lastFree).key != nil {
		t.lastFree--
	}
	spare := t.lastFree
	if spare == noNode {
		return noNode
	}

	// If the occupant is in its own home, the new key joins its chain.
	previous := t.node(t.home(home.key))
	if previous == home {
		*t.node(spare) = node{key: key, next: home.next}
		home.next = spare
		return spare
	}

	// Otherwise the occupant belongs to another chain, and moves to the free node.
	for previous.next != position {
		previous = t.node(previous.next)
	}
	previous.next = spare
	*t.node(spare) = *home
	*home = node{key: key}
	return position
}

// rehash makes room for a new key, and divides all keys anew between the array and the nodes.
func (t *Table) rehash(newKey Value) {
	// Count all keys, and group the candidates for the array by the bit length of their index.
	var byBits [maxArrayBits + 1]int
	total := 0
	count := func(key, value Value) {
		if value == nil {
			return
		}
		total++
		if i, ok := arrayIndex(key, 1<<maxArrayBits); ok {
			byBits[bits.Len(uint(i))]++
		}
	}

	const anyValue = true
	count(newKey, anyValue)
	for i, v := range t.array {
		count(float64(i+1), v)
	}
	for _, n := range t.nodes {
		count(n.key, n.value)
	}

	length, inArray := chooseArrayLength(byBits[:])
	t.resize(length, total-inArray)
}

// chooseArrayLength returns the largest power of two for which an array would be more than half full, and the number of
// keys in that array. byBits counts the integer keys by the bit length of their index.
func chooseArrayLength(byBits []int) (length, inArray int) {
	fitting := 0 // the number of keys up to 1<<power
	for power, keys := range byBits {
		fitting += keys
		if 2*fitting > 1<<power {
			length = 1 << power
			inArray = fitting
		}
	}
	return length, inArray
}

// resize gives the table an array of the given length and nodes for otherKeys, and reinserts the entries in the same
// order as Lua does.
func (t *Table) resize(length, otherKeys int) {
	old := *t
	if length != len(old.array) {
		t.array = make([]Value, length)
		copy(t.array, old.array)
	}

	t.nodes = nil
	if otherKeys > 0 {
		nextPowerOfTwo := 1 << bits.Len(uint(otherKeys-1))
		t.nodes = make([]node, nextPowerOfTwo)
	}
	t.lastFree = len(t.nodes)

	for i := length; i < len(old.array); i++ {
		if old.array[i] != nil {
			t.SetAt(i+1, old.array[i])
		}
	}
	for _, n := range slices.Backward(old.nodes) {
		if n.value != nil {
			t.Set(n.key, n.value)
		}
	}
}

// Len is the operator #. It bisects between a key that is present and one that is absent.
func (t *Table) Len() int {
	present := 0
	absent := len(t.array)
	if absent == 0 || t.array[absent-1] != nil {
		// The array ends without a hole, so search the nodes for an absent key by doubling.
		present = absent
		for absent++; t.At(absent) != nil; absent *= 2 {
			if absent > math.MaxInt32/2 { // Lua's integer would overflow, so it searches linearly
				return t.lenBeforeHole()
			}
			present = absent
		}
	}

	for absent-present > 1 {
		if middle := (present + absent) / 2; t.At(middle) == nil {
			absent = middle
		} else {
			present = middle
		}
	}
	return present
}

func (t *Table) lenBeforeHole() (length int) {
	for t.At(length+1) != nil {
		length++
	}
	return length
}

// Next returns the entry that follows a key, or the first entry if after is nil. At the end it returns a nil key. ok is
// false if after is not in the table.
func (t *Table) Next(after Value) (key, value Value, ok bool) {
	from := 0 // an index into the array, followed by the nodes
	i, isInArray := arrayIndex(after, len(t.array))
	switch {
	case isInArray:
		from = i + 1
	case after != nil:
		position := t.find(after)
		if position == noNode {
			return nil, nil, false
		}
		from = len(t.array) + position
	}

	for ; from < len(t.array); from++ {
		if t.array[from] != nil {
			return float64(from + 1), t.array[from], true
		}
	}
	for _, n := range t.nodes[from-len(t.array):] {
		if n.value != nil {
			return n.key, n.value, true
		}
	}
	return nil, nil, true
}

// All returns the entries in the order of Next. The caller must not add keys meanwhile.
func (t *Table) All() iter.Seq2[Value, Value] {
	return func(yield func(key, value Value) bool) {
		key, value, _ := t.Next(nil)
		for key != nil && yield(key, value) {
			key, value, _ = t.Next(key)
		}
	}
}
