package listing

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
)

// changingRange is a cluster in which every read and probe finds a write, unless it has an exact cut.
type changingRange struct {
	Reader // no value expires
	more   bool
	scans  int
	held   keyrange.Set
}

func (r *changingRange) Read(q *Query) (page Page, _ error) {
	if q.At != nil && q.At.Exact == nil {
		page.Changes.Written = []byte("a/1")
	}
	if !q.IsProbe {
		r.scans++
		page.Items = []Item{{Name: []byte("a/1")}}
		page.More = r.more
	}
	return page, nil
}

func (r *changingRange) Hold(keys keyrange.Set) (*Cut, error) {
	r.held = keys
	return &Cut{}, nil
}

func (*changingRange) Age() time.Duration      { return 0 }
func (*changingRange) TimeLeft() time.Duration { return time.Second }

func TestBusyRangeIsScannedOnce(t *testing.T) {
	t.Parallel()
	var busy BusyRanges
	began := time.Now()
	for i, step := range []struct {
		after         time.Duration
		more          bool
		wantScans     int
		wantWholeHeld bool
	}{
		{wantScans: 2, wantWholeHeld: true},
		{wantScans: 1, wantWholeHeld: true},
		{after: busyTime, wantScans: 2, wantWholeHeld: true},
		{more: true, wantScans: 1, wantWholeHeld: true},
		{more: true, wantScans: 2},
		{more: true, wantScans: 2},
	} {
		began = began.Add(step.after)
		r := &changingRange{more: step.more}
		q := &Query{Prefix: []byte("a/"), Limit: 1, IsSnapshot: true, Began: began}
		q.IsBusy = busy.Contains(q)
		page, err := ReadPage(r, q, 2)
		if err != nil || len(page.Items) != 1 {
			t.Fatalf("list %d: got %+v and %v, want one key", i, page, err)
		}
		busy.Note(q, &page)

		if isWholeHeld := r.held.Contains([]byte("a/2")); r.scans != step.wantScans || isWholeHeld != step.wantWholeHeld {
			t.Errorf("list %d: got %d scans and the hold %q, want %+v", i, r.scans, r.held, step)
		}
	}
}

func TestFailedListForgetsBusyRange(t *testing.T) {
	t.Parallel()
	var busy BusyRanges
	q := &Query{Prefix: []byte("a/"), Limit: 1, Began: time.Now()}
	busy.Note(q, &Page{At: &Cut{}, HasMetChange: true})
	if q.IsBusy = busy.Contains(q); !q.IsBusy {
		t.Fatal("the range is not busy after a change")
	}

	busy.Note(q, &Page{})
	if busy.Contains(q) {
		t.Error("the range is still busy after a failure")
	}
}
