package history

import "github.com/holdfast-io/holdfast/dataplane/entry"

// fullBlock is the size, in bytes, from which a block gets no more entries. A node with many quiet
// partitions has a block for each, and the entries that Log has dropped take memory until their whole
// block is dropped.
const fullBlock = 4 << 10

// block has encoded entries with consecutive sequences. Its bytes never change after they were added, so
// they may be read while others are added.
type block struct {
	first uint64   // the sequence of the first entry
	ends  []uint32 // where each entry ends in data
	data  []byte
}

// newBlock returns an empty block. The block of a busy replica has room from the start, so that it need
// not grow.
func newBlock(first uint64, busy bool) block {
	if !busy {
		return block{first: first}
	}
	return block{first: first, data: make([]byte, 0, fullBlock+fullBlock/4), ends: make([]uint32, 0, 32)}
}

// add adds an entry, and returns how much memory it takes.
func (b *block) add(e *entry.Entry) (bytes int) {
	before := len(b.data)
	b.data = e.AppendTo(b.data)
	b.ends = append(b.ends, uint32(len(b.data)))
	return len(b.data) - before + 4
}

// end returns the sequence after the last entry.
func (b *block) end() uint64 { return b.first + uint64(len(b.ends)) }

// get returns the encoding of an entry that the block has.
func (b *block) get(sequence uint64) []byte {
	i, from := sequence-b.first, uint32(0)
	if i > 0 {
		from = b.ends[i-1]
	}
	return b.data[from:b.ends[i]]
}
