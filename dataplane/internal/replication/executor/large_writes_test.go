package executor

import (
	"testing"
	"testing/synctest"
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
		return &replica.Operation{Write: replica.Write{Value: make([]byte, maxLargeBytes)}, Deadline: deadline, Tag: &request{size: maxLargeBytes}}
	}

	never := now.Add(time.Hour)
	if !large.admit(now, write(never)) {
		t.Fatal("first write not admitted")
	}
	if large.admit(now, write(never)) {
		t.Fatal("second write admitted together with the first")
	}
	if large.admit(now, write(now.Add(2*maxReservation))) {
		t.Fatal("third write admitted together with the first")
	}
	if _, ok := large.dequeue(now.Add(maxReservation - 1)); ok {
		t.Error("second write admitted before the first reservation ended")
	}

	now = now.Add(maxReservation)
	if _, ok := large.dequeue(now); !ok {
		t.Error("second write not admitted after the first reservation ended")
	}
	if _, ok := large.dequeue(now); ok {
		t.Error("third write admitted together with the second")
	}

	if late := large.removeLate(now); len(late) > 0 {
		t.Error("third write removed with half of its time left")
	}
	if late := large.removeLate(now.Add(TickInterval)); len(late) != 1 {
		t.Error("third write not removed, although it might time out in the log")
	}

	if len(large.reservations) != 1 || len(large.waiting) != 0 {
		t.Errorf("got %d reservations and %d writes waiting, want 1 and 0", len(large.reservations), len(large.waiting))
	}
}

func TestLargeWritesPauseForSmallOnes(t *testing.T) {
	t.Parallel()
	const took = 200 * time.Millisecond
	const pause = time.Duration(pauseFactor * float64(took))
	for name, test := range map[string]struct {
		other replica.Action // a small operation
		ago   time.Duration  // the time from that operation to the beginning of the large write
		size  int
		took  time.Duration
		want  time.Duration // the time from the response to the next large write
	}{
		"beside a write":          {replica.Put, 0, maxLargeBytes, took, pause},
		"beside a transaction":    {replica.Prepare, 0, maxLargeBytes, took, pause},
		"beside a read":           {replica.Get, 0, maxLargeBytes, took, 0},
		"beside its own Finish":   {replica.Finish, 0, maxLargeBytes, took, 0},
		"long after a write":      {replica.Put, smallWriteWindow, maxLargeBytes, took, 0},
		"with room for both":      {replica.Put, 0, maxLargeBytes / 2, took, 0},
		"after a slow write":      {replica.Put, 0, maxLargeBytes, maxReservation - took, took},
		"after a rejection":       {replica.Put, 0, maxLargeBytes, 0, 0},
		"after a stuck partition": {replica.Put, -maxReservation, maxLargeBytes, maxReservation, 0},
	} {
		now := replica.Time(time.Hour)
		write := func() *replica.Operation {
			return &replica.Operation{Action: replica.Put, Write: replica.Write{Value: make([]byte, test.size)}, Deadline: now.Add(time.Hour), Tag: &request{}}
		}

		var large largeWrites
		first := write()
		large.admit(now.Add(-test.ago), &replica.Operation{Action: test.other})
		large.admit(now, first)
		now = now.Add(test.took)
		large.release(now, first.Tag.(*request).reservation)

		var got time.Duration
		for ok := large.admit(now, write()); !ok; _, ok = large.dequeue(now.Add(got)) {
			got += time.Millisecond
		}
		if got != test.want {
			t.Errorf("%s: got a pause of %v, want %v", name, got, test.want)
		}
	}
}

// The executor has no input during the pause, and must not sleep until its next beacons.
func TestExecutorEndsPauseInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const took = 200 * time.Millisecond
		const pause = time.Duration(pauseFactor * float64(took))
		var d testDisk
		e, stop := startExecutorWithClock(t, 1<<30, &d, func() replica.Time { return replica.Time(time.Now().UnixNano()) })
		defer stop()
		pass := func(d time.Duration) {
			time.Sleep(d) //nolint:forbidigo // virtual time
			synctest.Wait()
		}

		for e.Status().Serving < 16 {
			d.sync()
			pass(TickInterval)
		}

		value := make([]byte, maxLargeBytes)
		submitPut(e, 1, 1, value)
		submitPut(e, 2, 2, value)
		submitPut(e, 3, 3, []byte("v"))
		pass(took)

		before := d.written()
		d.sync()
		pass(pause - 1)
		if d.written() != before {
			t.Error("second large write in the WAL before the end of the pause")
		}

		pass(TickInterval + 1)
		if d.written() != before+1 {
			t.Error("second large write not in the WAL one tick after the pause")
		}
	})
}
