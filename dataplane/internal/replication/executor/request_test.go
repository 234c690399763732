package executor

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// written returns how many records were written.
func (d *testDisk) written() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.records
}

func TestLargeWritesInFlightAreLimited(t *testing.T) {
	t.Parallel()
	var d testDisk
	e, stop := startExecutor(t, 1<<30, &d)
	defer stop()
	waittest.Eventually(t, "all partitions served", func() bool { d.sync(); return e.Status().Serving == 16 })
	before := d.written()
	value := make([]byte, maxLargeBytes/2)
	var large []<-chan result
	for id := range partition.ID(6) {
		large = append(large, submitPut(e, id+2, uint64(id)+1, value))
	}
	small := submitPut(e, 1, 100, []byte("v"))
	waittest.Eventually(t, "two large writes and the small one in the WAL", func() bool { return d.written()-before >= 3 })
	if n := d.written() - before; n > 3 {
		t.Errorf("got %d writes in the WAL, want two large ones and the small one", n)
	}
	d.sync()
	if got := <-small; got.response.Outcome != replica.Done {
		t.Errorf("small write: got %+v, want Done", got)
	}
	for i, end := range large {
		waittest.Eventually(t, "a large write completed", func() bool { d.sync(); return len(end) == 1 })
		if got := <-end; got.response.Outcome != replica.Done {
			t.Errorf("large write %d: got %+v, want Done", i, got)
		}
	}
}

// A partition that cannot commit delays the large writes of other partitions for maxReservation
// only.
func TestReservationOfLargeWriteEnds(t *testing.T) {
	t.Parallel()
	now := replica.Time(1)
	large := largeWrites{}
	write := func(deadline replica.Time) *replica.Operation {
		return &replica.Operation{Value: make([]byte, maxLargeBytes), Deadline: deadline, Tag: &request{}}
	}
	never := now.Add(time.Hour)
	if !large.admit(now, write(never)) || large.admit(now, write(never)) || large.admit(now, write(now.Add(2*maxReservation))) {
		t.Fatal("want only the first write admitted")
	}
	if _, ok := large.next(now.Add(maxReservation - 1)); ok {
		t.Error("second write admitted before the first reservation ended")
	}
	now = now.Add(maxReservation)
	if _, ok := large.next(now); !ok {
		t.Error("second write not admitted after the first reservation ended")
	}
	if _, ok := large.next(now); ok {
		t.Error("third write admitted together with the second")
	}
	now = now.Add(maxReservation) // the deadline of the third write
	if op, ok := large.next(now); !ok || op.Deadline > now {
		t.Error("write with a passed deadline not returned, want it returned, so that its replica responds to it")
	}
	if large.bytes != maxLargeBytes || len(large.waiting) != 0 {
		t.Errorf("got %d bytes reserved and %d writes waiting, want %d and 0", large.bytes, len(large.waiting), maxLargeBytes)
	}
}
