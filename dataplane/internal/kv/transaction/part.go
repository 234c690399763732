package transaction

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Part is one partition's share of a transaction across partitions. It is immutable once it is sent.
type Part struct {
	// Step identifies the transaction, and its home: the partition that decides whether it commits.
	Step entry.Step
	// Transaction contains the checks and operations on this partition's keys.
	Transaction Transaction
	// These lists map each check and operation to its index in the whole transaction.
	CheckIndexes, ThenIndexes, ElseIndexes []int
	// MaxValueSize limits the values of each branch in the partition's vote, in bytes. Zero means no limit.
	MaxValueSize int
	// MayWait lets a Prepare wait for locked keys. Otherwise a Prepare that meets a lock is rejected, which prevents
	// deadlocks (rule X10).
	MayWait bool
	// Votes is set only in a Decide, the request to the home. It combines the votes of all other partitions, without
	// their values.
	Votes *Vote
}

// HomeKey returns the first key of the highest hash slot. Its partition is the transaction's home, which decides
// whether the transaction commits, unless package twophase prefers the partition of a hot key (rule X12).
func (t *Transaction) HomeKey() (home []byte) {
	highest := -1
	for key := range t.Keys {
		if slot := int(partition.SlotOf(key)); slot > highest {
			highest = slot
			home = key
		}
	}
	return home
}

// Spans reports whether the keys are in several partitions. Pass partition.Slots to compare hash slots instead.
func (t *Transaction) Spans(partitions int) bool {
	previous := -1 // the partition of the previous key, or -1 before the first key
	for key := range t.Keys {
		id := int(partition.Of(key, partitions))
		if previous >= 0 && id != previous {
			return true
		}
		previous = id
	}
	return false
}

// Split divides the transaction into one part for each partition that it involves. The parts share memory with t.
func (t *Transaction) Split(partitions int) map[partition.ID]*Part {
	parts := map[partition.ID]*Part{}
	partOf := func(key []byte) *Part {
		id := partition.Of(key, partitions)
		if parts[id] == nil {
			parts[id] = &Part{Transaction: Transaction{ReturnCurrent: t.ReturnCurrent}}
		}
		return parts[id]
	}

	for i, c := range t.Checks {
		p := partOf(c.Key)
		p.Transaction.Checks = append(p.Transaction.Checks, c)
		p.CheckIndexes = append(p.CheckIndexes, i)
	}
	for i, o := range t.Then {
		p := partOf(o.Key)
		p.Transaction.Then = append(p.Transaction.Then, o)
		p.ThenIndexes = append(p.ThenIndexes, i)
	}
	for i, o := range t.Else {
		p := partOf(o.Key)
		p.Transaction.Else = append(p.Transaction.Else, o)
		p.ElseIndexes = append(p.ElseIndexes, i)
	}
	return parts
}

// Size returns roughly the size of the encoding, in bytes.
func (p *Part) Size() int { return headerOverhead + p.Transaction.size() }

// Encode returns the encoding of a part.
func (p *Part) Encode() []byte {
	w := codec.Walker{Out: make([]byte, 0, p.Size())}
	p.walk(&w)
	return w.Out
}

// DecodePart decodes a part that takes all of b. The part shares memory with b. Errors wrap ErrMalformed.
func DecodePart(b []byte) (*Part, error) {
	var w codec.Walker
	w.Decode("part of a transaction", ErrMalformed, b)
	p := new(Part)
	p.walk(&w)
	return p, w.End()
}

// walk encodes or decodes the part, depending on the direction of w.
func (p *Part) walk(w *codec.Walker) {
	p.Step.Walk(w)
	codec.Size(w, &p.MaxValueSize, "max value size")
	codec.Bool(w, &p.MayWait, "may wait")
	if codec.Optional(w, &p.Votes, "votes") {
		p.Votes.walk(w)
	}

	p.Transaction.walk(w)
	walkIndexes(w, &p.CheckIndexes, len(p.Transaction.Checks))
	walkIndexes(w, &p.ThenIndexes, len(p.Transaction.Then))
	walkIndexes(w, &p.ElseIndexes, len(p.Transaction.Else))
}

func walkIndexes(w *codec.Walker, indexes *[]int, count int) {
	for i := range codec.List(w, indexes, "indexes") {
		codec.Size(w, i, "index")
	}
	w.Check(len(*indexes) == count, "indexes")
}
