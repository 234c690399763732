package watch

import (
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// A Digest stands for a target in a poll, and takes about six bytes there however long the target is. If two targets
// collide, a node merely receives entries that none of its watches wants.
type Digest struct {
	Length uint32
	Hash   uint32
	IsKey  bool
}

func digestOf(text []byte, isKey bool) Digest {
	return Digest{Length: uint32(len(text)), Hash: uint32(xxhash.Sum64(text)), IsKey: isKey}
}

// Digest returns the digest of the target.
func (t *Target) Digest() Digest { return digestOf([]byte(t.Text), t.IsKey) }

func (d Digest) matches(key []byte) bool {
	length := int(d.Length)
	if len(key) < length || (d.IsKey && len(key) > length) {
		return false
	}
	return uint32(xxhash.Sum64(key[:length])) == d.Hash
}

// A filter is a set of targets that can only grow. It is safe for concurrent use.
type filter struct {
	mu      sync.RWMutex
	digests map[Digest]struct{}
	lengths []uint32 // the lengths of the prefixes, in ascending order
}

func (f *filter) add(digests []Digest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range digests {
		f.digests[d] = struct{}{}
		if at, found := slices.BinarySearch(f.lengths, d.Length); !found && !d.IsKey {
			f.lengths = slices.Insert(f.lengths, at, d.Length)
		}
	}
}

func (f *filter) matches(key []byte) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()

	for _, length := range f.lengths {
		if int(length) > len(key) {
			break
		}
		if _, ok := f.digests[digestOf(key[:length], false)]; ok {
			return true
		}
	}
	_, ok := f.digests[digestOf(key, true)]
	return ok
}

// A Subscriber is what a node remembers about another node that polls it, so that each poll only needs to name the
// targets that are new. The zero value is ready to use. It is not safe for concurrent use.
type Subscriber struct {
	known  ListPosition
	filter *filter
	hurry  chan struct{} // the next Hurry closes this channel; nil if no poll has arrived since the last one
}

// Accept prepares a poll of this subscriber for Poll.Read. It returns false if an earlier poll was lost, so that the
// filter would lack targets. The caller must then reject the poll.
func (s *Subscriber) Accept(p *Poll) bool {
	if p.Kind == Hurry && s.hurry != nil {
		close(s.hurry)
		s.hurry = nil
	}
	if p.Kind != Follow {
		return true
	}

	if s.filter == nil || s.known.Generation != p.After.Generation {
		s.known = ListPosition{Generation: p.After.Generation}
		s.filter = &filter{digests: map[Digest]struct{}{}}
	}
	if p.After.Count > s.known.Count {
		return false
	}
	s.filter.add(p.Added)
	s.known.Count = max(s.known.Count, p.After.Count+len(p.Added))

	if s.hurry == nil {
		s.hurry = make(chan struct{})
	}
	p.filter = s.filter
	p.hurry = s.hurry
	return true
}
