package watch

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// Offset is how far a watch has seen a partition: all entries up to Sequence.
type Offset struct {
	Lineage  uint32
	Sequence uint64
}

// Offsets contains the offsets of consecutive partitions, starting with First. It is immutable.
type Offsets struct {
	First partition.ID
	List  []Offset

	unknown []partition.ID // only in the hub's offsets: the partitions whose elements of List are not set

	once   sync.Once
	cursor string
}

// clone returns a copy that the caller may change until it shares it.
func (p *Offsets) clone() *Offsets { return &Offsets{First: p.First, List: slices.Clone(p.List)} }

// Cursor is the parsed form of the token with which a client resumes a watch. Unlike Offsets, it contains only a hash
// of the lineages. The zero Cursor matches no offsets, so the watch begins again with a Resync event.
type Cursor struct {
	lineages  uint64 // the hash of all lineages
	sequences []uint64
}

// ErrBadCursor is wrapped by the errors of ParseCursor.
var ErrBadCursor = errors.New("not a cursor")

// A cursor begins with cursorVersion. Later cluster versions may use the values up to maxCursorVersion.
const (
	cursorVersion    = 1
	maxCursorVersion = 15
)

const (
	cursorHeaderBytes    = 1 + 8 // the version and the hash of the lineages
	typicalSequenceBytes = 4
)

// Cursor returns the text encoding: base64 (RFC 4648, URL alphabet, no padding) of a version (1 byte), the hash
// of the lineages (8 bytes), and the sequences as varints.
func (p *Offsets) Cursor() string {
	p.once.Do(func() {
		b := make([]byte, 0, cursorHeaderBytes+typicalSequenceBytes*len(p.List))
		b = append(b, cursorVersion)
		b = binary.LittleEndian.AppendUint64(b, p.lineages())
		for _, at := range p.List {
			b = binary.AppendUvarint(b, at.Sequence)
		}
		p.cursor = base64.RawURLEncoding.EncodeToString(b)
	})
	return p.cursor
}

// lineages returns a hash of the lineages and their partitions.
func (p *Offsets) lineages() uint64 {
	h := xxhash.New()
	var b [8]byte
	for i, at := range p.List {
		binary.LittleEndian.PutUint32(b[:], uint32(p.First)+uint32(i))
		binary.LittleEndian.PutUint32(b[4:], at.Lineage)
		_, _ = h.Write(b[:]) // the write never fails
	}
	return h.Sum64()
}

// ParseCursor parses a cursor for that many partitions. After a restore, a client may present a cursor from the
// original cluster, with a different number of partitions or a later version. That is not an error: the result is an
// empty Cursor, which leads to a resync.
func ParseCursor(text string, partitions int) (*Cursor, error) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(b) < cursorHeaderBytes {
		return nil, ErrBadCursor
	}
	version := b[0]
	if version < cursorVersion || version > maxCursorVersion {
		return nil, ErrBadCursor
	}
	if version != cursorVersion {
		return &Cursor{}, nil
	}

	c := &Cursor{
		lineages:  binary.LittleEndian.Uint64(b[1:]),
		sequences: make([]uint64, 0, min(partitions, len(b))),
	}
	for b = b[cursorHeaderBytes:]; len(b) > 0; {
		sequence, n := binary.Uvarint(b)
		isPadded := n > 1 && b[n-1] == 0
		if n <= 0 || isPadded {
			return nil, ErrBadCursor
		}
		if len(c.sequences) == partitions { // the cursor is from a cluster with more partitions
			return &Cursor{}, nil
		}
		c.sequences = append(c.sequences, sequence)
		b = b[n:]
	}

	if len(c.sequences) != partitions { // the cursor is from a cluster with fewer partitions
		return &Cursor{}, nil
	}
	return c, nil
}

// resolve returns the offsets of a cursor, with the lineages of now, the current offsets. It returns false if a
// partition's lineage has changed, which means that the watch saw a different history of that partition.
func (c *Cursor) resolve(now *Offsets) (*Offsets, bool) {
	if len(c.sequences) != len(now.List) || c.lineages != now.lineages() {
		return nil, false
	}
	p := &Offsets{First: now.First, List: make([]Offset, len(now.List))}
	for i := range p.List {
		p.List[i] = Offset{now.List[i].Lineage, c.sequences[i]}
	}
	return p, true
}

// partitionsShortOf returns the partitions in which p is unknown, or not as far as q. q may be nil.
func (p *Offsets) partitionsShortOf(q *Offsets) []partition.ID {
	var short []partition.ID
	for i := 0; q != nil && i < len(p.List); i++ {
		if p.List[i].Sequence < q.List[i].Sequence {
			short = append(short, p.First+partition.ID(i))
		}
	}
	return union(short, p.unknown)
}

// sameLineages reports whether p and q agree on the lineage of every partition.
func (p *Offsets) sameLineages(q *Offsets) bool {
	for i := range p.List {
		if p.List[i].Lineage != q.List[i].Lineage {
			return false
		}
	}
	return true
}
