package listing

import (
	"bytes"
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
	// DeleteExpired makes the primaries delete those of the keys that have expired, and waits for the commits. Its
	// error wraps ErrCannotExpire if another attempt would fail too.
	DeleteExpired(keys [][]byte) error
	// Sleep waits, and returns false if the request has timed out.
	Sleep(d time.Duration) bool
	// Age returns the time since the request began.
	Age() time.Duration
	// TimeLeft returns the time until the request times out.
	TimeLeft() time.Duration
}

// ErrNoSnapshot means that the request has timed out, although a list that is no snapshot might have succeeded.
var ErrNoSnapshot = errors.New("no snapshot was possible in time")

// ErrCannotExpire means that an expired value is locked, or that its partition has too few replicas to commit.
var ErrCannotExpire = errors.New("an expired value cannot be deleted")

const (
	// lockPatience is how long a page waits for locks to end before it pauses writers.
	lockPatience = 50 * time.Millisecond
	// maxInterruptions is how often a page finds new writes before it pauses writers.
	maxInterruptions = 3
	// distantRead is the duration of a read from which on probes are not worth their round trips.
	distantRead = 100 * time.Millisecond
	// readsPerHold is roughly how many times as long as a read a hold and the read after it take.
	readsPerHold = 4
)

// ReadPage returns a page of that many partitions. It implements Query.IsSnapshot and Query.OmitsExpired.
func ReadPage(r Reader, q *Query, partitions int) (Page, error) {
	s := search{reader: r, query: *q, partitions: partitions}
	if q.IsSnapshot && q.Previous != nil {
		if page, ok, err := s.continueSnapshot(q.Previous); ok || err != nil {
			return page, err
		}
		s.query.Continues = false // a flush has taken a write that the page would have to undo
	}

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
				overdue = append(overdue, bytes.Clone(key)) // the key would keep its whole page in memory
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
		case !q.IsSnapshot && errors.Is(err, ErrCannotExpire): // a walk over the keys must not stop there
			return s.read()
		case r.TimeLeft() < 2*maxBackoff || !r.Sleep(maxBackoff): // a read that times out would hide the reason
			if errors.Is(err, ErrCannotExpire) {
				err = fmt.Errorf("%w: %w", ErrNoSnapshot, err)
			}
			return Page{}, err
		}
	}
}

// search is the search for one page.
type search struct {
	reader     Reader
	query      Query
	partitions int
	readTime   time.Duration // how long the last read or probe took
}

// continueSnapshot reads a page at the cut of the previous one. ok is false if a replica has lost that state.
func (s *search) continueSnapshot(cut *Cut) (page Page, ok bool, err error) {
	if page, err = s.readAt(cut); err != nil || !s.isUnchanged(&page, s.query.Range()) {
		return Page{}, false, err
	}
	cut.advance(&page)
	page.At = cut
	return page, true, nil
}

// read returns a page that may contain overdue values.
func (s *search) read() (Page, error) {
	if !s.query.IsSnapshot {
		return s.readAt(nil)
	}

	cut, err := s.currentCut()
	if err != nil {
		return Page{}, err
	}
	page, cut, err := s.firstAttempt(cut)
	if err != nil {
		return Page{}, err
	}

	for tries := 0; ; tries++ {
		keys := s.rangeOf(&page)
		hasLaterPages := s.query.Continues && page.More
		if hasLaterPages {
			keys = s.query.Range()
		}

		// Later pages cannot have their overdue values deleted without losing the cut. They therefore need the cut of a
		// hold, which settles the expiries of all partitions (S5).
		needsHold := hasLaterPages && tries == 0
		if s.isUnchanged(&page, keys) && !needsHold {
			page.At = cut.exactFor(keys, &page)
			page.HasMetChange = tries > 0
			return page, nil
		}

		// The first exact cut covers only the page, so that a short page disturbs few writers. But the page may have
		// grown beyond it by now.
		if tries > 0 {
			keys = s.query.Range()
		}
		patience := lockPatience
		if needsHold || s.readTime >= distantRead {
			patience = 0
		}

		if cut, err = s.exactCut(keys, &page, patience); err == nil {
			page, err = s.readAt(cut)
		}
		if errors.Is(err, ErrNoMemory) {
			return Page{}, err
		}
		if err != nil {
			return Page{}, fmt.Errorf("%w, because the keys kept changing or stayed locked: %w", ErrNoSnapshot, err)
		}
	}
}

// firstAttempt reads the page at a cut. For a busy range it probes first, and returns only the probe if that has found
// a change. It also returns the cut that it has used last.
func (s *search) firstAttempt(cut *Cut) (Page, *Cut, error) {
	if s.query.IsBusy && !s.query.Continues { // if there were later pages, they would need the cut of a hold
		keys := s.query.Range()
		probe, err := s.probe(cut)
		if err != nil || !s.isUnchanged(&probe, keys) {
			return probe, cut, err
		}
		cut = cut.exactFor(keys, &probe)
	}

	page, err := s.readAt(cut)
	return page, cut, err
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
	return s.timedRead(&q)
}

func (s *search) probe(cut *Cut) (Page, error) {
	q := s.query
	q.At = cut
	q.Offsets = true
	q.IsProbe = true
	return s.timedRead(&q)
}

func (s *search) timedRead(q *Query) (Page, error) {
	began := s.reader.Age()
	page, err := s.reader.Read(q)
	s.readTime = s.reader.Age() - began
	return page, err
}

// rangeOf returns the keys that a page covers, including those that it shows to be absent.
func (s *search) rangeOf(page *Page) keyrange.Range {
	q := &s.query
	keys := q.Range()
	if !page.More || len(page.Items) == 0 {
		return keys
	}

	last := q.rangeOf(bytes.Clone(page.Items[len(page.Items)-1].Name)) // the range outlives the page
	if q.Reverse {
		return keys.From(last.Start)
	}
	return keys.Below(last.End)
}

// isUnchanged reports whether some keys, which begin where the query does, are as in the cut of a page.
func (s *search) isUnchanged(page *Page, keys keyrange.Range) bool {
	return !s.query.precedes(page.Changes.Written, keys) && !s.query.precedes(page.Changes.Locked, keys)
}

// exactCut returns a cut that is exact for some keys. It uses up the page that has failed, and begins a hold
// after that much time at the latest.
func (s *search) exactCut(keys keyrange.Range, failed *Page, patience time.Duration) (cut *Cut, err error) {
	last := Page{Offsets: failed.Offsets, Changes: failed.Changes}
	*failed = Page{} // the probes release the memory of its items

	patientUntil := s.reader.Age() + patience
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

var (
	errStillLocked = errors.New("a transaction has locked one of them")
	errTooSlow     = errors.New("a node responds too slowly to pause their writes")
)

// hold returns the cut of a hold. earlier may know later times up to which values have expired.
func (s *search) hold(keys keyrange.Range, earlier *Cut) (*Cut, error) {
	if s.reader.TimeLeft() < readsPerHold*s.readTime { // the writers would wait in vain
		return nil, errTooSlow
	}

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
			at.ExpiredUpTo = max(at.ExpiredUpTo, before.ExpiredUpTo)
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
