package listing

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
)

// A snapshot needs a moment at which all partitions had the states that the page shows. ReadPage looks for one in three
// ways, each of which costs more than the one before:
//
//  1. It notes how far the partitions are committed, and then reads them. If none of the page's keys was written after
//     those offsets, and none is locked, the page was current at the moment between the two steps (S1, S2).
//  2. It repeats that check with probes, which read no keys, and waits in between for locks to end.
//  3. It asks the primaries to hold back the writes to the page's keys while they report their offsets (S3, S4).
//
// After the second or third step the cut is exact, so the replicas can read their partitions as they were at that
// moment, whatever has been written since.

// Reader is the cluster as ReadPage sees it. Its methods block, and fail when the request has timed out.
type Reader interface {
	// Read asks the replicas of all partitions, and combines their pages.
	Read(q *Query) (Page, error)
	// Hold pauses the writes to some keys at a moment after the call, and returns the offsets and the committed
	// transactions of that moment.
	Hold(keys keyrange.Set) (*Cut, error)
	// DeleteExpired makes the primaries delete those of the keys that have expired, and waits for the commits.
	DeleteExpired(keys [][]byte) error
	// Sleep waits, and returns false if the request has timed out.
	Sleep(d time.Duration) bool
	// Age returns the time since the request began.
	Age() time.Duration
}

// ErrNoSnapshot means that the request has timed out while its keys kept changing or stayed locked.
var ErrNoSnapshot = errors.New("the keys kept changing or stayed locked, and no snapshot of them was possible in time")

const (
	// lockPatience is how long a page waits for locks to end before it pauses writers.
	lockPatience = 50 * time.Millisecond
	// maxInterruptions is how often a page finds new writes before it pauses writers.
	maxInterruptions = 3
)

// ReadPage returns a page of that many partitions. It implements Query.IsSnapshot and Query.OmitsExpired.
func ReadPage(r Reader, q *Query, partitions int) (Page, error) {
	s := search{reader: r, query: *q, partitions: partitions}
	settled := map[string]bool{}
	for {
		page, err := s.read()
		if err != nil {
			return Page{}, err
		}

		// Only its primary can tell whether an overdue value has expired or was renewed. Either way the page is read
		// again, because dropping the item could hide a key that a transaction has relied on (S5).
		var overdue [][]byte
		for _, key := range page.Overdue {
			if q.precedes(key, s.rangeOf(&page)) && !settled[string(key)] {
				overdue = append(overdue, key)
			}
		}
		if len(overdue) == 0 {
			return page, nil
		}

		switch err := r.DeleteExpired(overdue); {
		case err == nil:
			for _, key := range overdue {
				settled[string(key)] = true
			}
		case !q.IsSnapshot: // a walk over the keys must not stop at a partition that cannot commit
			return page, nil
		case !r.Sleep(maxBackoff):
			return Page{}, fmt.Errorf("%w: %w", ErrNoSnapshot, err)
		}
		s.abandonPrevious()
	}
}

// search is the search for one page.
type search struct {
	reader     Reader
	query      Query
	partitions int
}

// abandonPrevious gives up the snapshot of the previous page, if there is one.
func (s *search) abandonPrevious() {
	if s.query.At != nil {
		s.query.At = nil
		s.query.Continues = false
	}
}

// read returns a page that may contain overdue values.
func (s *search) read() (Page, error) {
	if !s.query.IsSnapshot {
		return s.readAt(nil)
	}

	if previous := s.query.At; previous != nil {
		page, err := s.readAt(previous)
		if err != nil {
			return Page{}, err
		}
		if s.isUnchanged(&page, s.query.Range()) {
			previous.advance(&page)
			page.At = previous
			return page, nil
		}
		s.abandonPrevious() // a flush has taken a write that the page would have to undo
	}

	cut, err := s.currentCut()
	if err != nil {
		return Page{}, err
	}
	page, err := s.readAt(cut)
	if err != nil {
		return Page{}, err
	}

	for tries := 0; ; tries++ {
		keys := s.rangeOf(&page)
		if s.query.Continues {
			keys = s.query.Range()
		}
		if s.isUnchanged(&page, keys) {
			page.At = cut.exactFor(keys, &page)
			return page, nil
		}

		// The first exact cut covers only the page, so that a short page disturbs few writers. But the page may have
		// grown beyond it by now.
		if tries > 0 {
			keys = s.query.Range()
		}
		if cut, err = s.exactCut(keys, &page); err == nil {
			page, err = s.readAt(cut)
		}
		if errors.Is(err, ErrNoMemory) {
			return Page{}, err
		}
		if err != nil {
			return Page{}, fmt.Errorf("%w: %w", ErrNoSnapshot, err)
		}
	}
}

// currentCut returns offsets that are committed by now.
func (s *search) currentCut() (*Cut, error) {
	if s.partitions <= 1 {
		return &Cut{}, nil // one scan shows one state
	}
	page, err := s.probe(nil)
	return newCut(page.Offsets), err
}

func (s *search) readAt(cut *Cut) (Page, error) {
	q := s.query
	q.At = cut
	q.Offsets = q.Offsets || q.IsSnapshot
	if q.OmitsExpired {
		q.Age = s.reader.Age() * 4 / 5 // this clock may run faster than those of the primaries
	}
	return s.reader.Read(&q)
}

func (s *search) probe(cut *Cut) (Page, error) {
	q := s.query
	q.At = cut
	q.Offsets = true
	q.IsProbe = true
	return s.reader.Read(&q)
}

// rangeOf returns the keys that a page covers, including those that it shows to be absent.
func (s *search) rangeOf(page *Page) keyrange.Range {
	q := &s.query
	keys := q.Range()
	if !page.More || len(page.Items) == 0 {
		return keys
	}

	last := q.rangeOf(page.Items[len(page.Items)-1].Name)
	if q.Reverse {
		return keys.From(last.Start)
	}
	return keys.Below(last.End)
}

// isUnchanged reports whether some keys, which begin where the query does, are as in the cut of a page.
func (s *search) isUnchanged(page *Page, keys keyrange.Range) bool {
	return !s.query.precedes(page.Changes.Written, keys) && !s.query.precedes(page.Changes.Locked, keys)
}

// exactCut returns a cut that is exact for some keys. changed is the page that has found them changed.
func (s *search) exactCut(keys keyrange.Range, changed *Page) (cut *Cut, err error) {
	last := Page{Offsets: changed.Offsets, Changes: changed.Changes}
	*changed = Page{} // the probes release the memory of its items

	patientUntil := s.reader.Age() + lockPatience
	interruptions := 0
	pause := minBackoff
	for {
		cut = newCut(last.Offsets)
		isWritten := s.query.precedes(last.Changes.Written, keys)
		if isWritten {
			interruptions++
		}

		// A failed hold is followed by another probe, because the keys may have come to rest, and because a partition
		// that does not reply must not cause one pause after another.
		var holdErr error
		if interruptions >= maxInterruptions || s.reader.Age()+pause > patientUntil {
			if cut, holdErr = s.hold(keys, cut); holdErr == nil {
				return cut, nil
			}
		}

		if !isWritten || holdErr != nil {
			if !s.reader.Sleep(pause) {
				return nil, cmp.Or(holdErr, errStillLocked)
			}
			pause = min(2*pause, maxBackoff)
			if cut, err = s.currentCut(); err != nil {
				return nil, err
			}
		}

		if last, err = s.probe(cut); err != nil {
			return nil, err
		}
		if s.isUnchanged(&last, keys) {
			return cut.exactFor(keys, &last), nil
		}
	}
}

var errStillLocked = errors.New("a transaction has locked one of them")

// hold returns the cut of a hold. earlier provides the times up to which values have expired.
func (s *search) hold(keys keyrange.Range, earlier *Cut) (*Cut, error) {
	held := keyrange.Union(keys)
	if s.query.skipsReserved() {
		held = keyrange.Union(keys.Below(reserved.Start), keys.From(reserved.End))
	}
	cut, err := s.reader.Hold(held)
	if err != nil {
		return nil, err
	}

	cut.Exact = &keys
	for i := range cut.Offsets {
		at := &cut.Offsets[i]
		if before := earlier.of(at.Partition); before.Lineage == at.Lineage {
			at.ExpiredUpTo = before.ExpiredUpTo
		}
	}
	return cut, nil
}

// exactFor returns the cut that a page has found unchanged for some keys.
func (c *Cut) exactFor(keys keyrange.Range, page *Page) *Cut {
	if len(c.Offsets) == 0 {
		c = newCut(page.Offsets)
	}
	return &Cut{Offsets: c.Offsets, Exact: &keys, Committed: c.Committed}
}
