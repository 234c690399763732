package resp

import "encoding/binary"

// packedOverhead is how many bytes longer a packed item can be in either version of the protocol.
const packedOverhead = 16

// Packer builds a reply with many items in one buffer, because an element of Reply.Items takes 80 bytes even for an
// empty string. A packed reply leaves Items empty, so its items are visible only to a Writer, Encode and Size.
type Packer struct {
	items []byte // the items in the format of Encode
	count int
}

// AddBytes adds a copy of a bulk string.
func (p *Packer) AddBytes(b []byte) { p.add(kindBulk, len(b), b) }

// AddDouble adds a copy of the text of a floating-point number.
func (p *Packer) AddDouble(text []byte) { p.add(kindDouble, len(text), text) }

// AddInt adds an integer.
func (p *Packer) AddInt(n int) { p.add(kindInteger, n, nil) }

// BeginPair makes the next two items one array.
func (p *Packer) BeginPair() {
	p.add(kindArray, 2, nil)
	p.count -= 2 // the pair counts as one item, so its two parts must not
}

func (p *Packer) add(k kind, n int, b []byte) {
	p.items = append(p.items, byte(k))
	p.items = binary.AppendUvarint(p.items, uint64(n))
	p.items = append(p.items, b...)
	p.count++
}

// As returns the reply. shape is Array, Set, Map or Pairs.
func (p *Packer) As(shape func(...Reply) Reply) Reply {
	r := shape()
	r.bytes = p.items
	r.integer = int64(p.count)
	return r
}

// IsAggregate reports whether the reply is an array, a set or a map.
func (r *Reply) IsAggregate() bool { return kindArray <= r.kind && r.kind <= kindMap }

// itemCount returns the number of an aggregate's items, which are either all packed or all in Items.
func (r *Reply) itemCount() int64 { return int64(len(r.Items)) + r.integer }
