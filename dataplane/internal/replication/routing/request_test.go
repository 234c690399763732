package routing

import (
	"reflect"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const ms = replica.Time(time.Millisecond)

// placedMap returns a map with one partition. n1, n2 and n3 are in sync.
func placedMap(version uint64, epoch partition.Epoch, primary partition.NodeID) *partition.Map {
	return &partition.Map{Version: version, Partitions: []partition.Configuration{configuration(epoch, primary)}}
}

func configuration(epoch partition.Epoch, primary partition.NodeID) partition.Configuration {
	return partition.Configuration{Epoch: epoch, Primary: primary,
		Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}, {Node: "n3", Store: 3}}}
}

// driver runs a request through a script of events.
type driver struct {
	t   *testing.T
	r   Request
	now replica.Time
	m   *partition.Map
}

// event is a step of a script: it changes the driver's inputs, or checks the next decision.
type event func(d *driver)

// start returns a driver at time 0. The deadline is 1000 ms, and n1 is primary in epoch 5.
func start(t *testing.T, action replica.Action) *driver {
	t.Helper()
	d := &driver{t: t, m: placedMap(10, 5, "n1")}
	d.r.Reset(0, action, 1000*ms)
	return d
}

func (d *driver) next() Decision { return d.r.Next(d.now, d.m) }

// sends expects an attempt.
func sends(to partition.NodeID, epoch partition.Epoch) event {
	return func(d *driver) {
		d.t.Helper()
		got := d.next()
		if got.Step != Send {
			d.t.Fatalf("at %v: got %+v, want the step Send", d.now, got)
		}
		if got.To != to || got.Epoch != epoch {
			d.t.Fatalf("at %v: got Send to %s in epoch %d, want to %s in epoch %d", d.now, got.To, got.Epoch, to, epoch)
		}
	}
}

// sendsAttempt expects an attempt with that number for the primary.
func sendsAttempt(number int) event {
	return func(d *driver) {
		d.t.Helper()
		if got := d.next(); got.Step != Send || got.Attempt != number {
			d.t.Fatalf("at %v: got %+v, want Send with attempt %d", d.now, got, number)
		}
	}
}

func waitsForMap(until replica.Time) event {
	return func(d *driver) {
		d.t.Helper()
		got := d.next()
		if got.Step != WaitForMap {
			d.t.Fatalf("at %v: got %+v, want the step WaitForMap", d.now, got)
		}
		if got.Until != until {
			d.t.Fatalf("at %v: got WaitForMap until %v, want until %v", d.now, got.Until, until)
		}
		if got.MapVersion != d.m.Version {
			d.t.Fatalf("at %v: got WaitForMap with version %d, want %d", d.now, got.MapVersion, d.m.Version)
		}
	}
}

func waitsForResponse(until replica.Time) event {
	return func(d *driver) {
		d.t.Helper()
		if got := d.next(); got.Step != WaitForResponse || got.Until != until {
			d.t.Fatalf("at %v: got %+v, want WaitForResponse until %v", d.now, got, until)
		}
	}
}

// finishes expects the end without a response.
func finishes(v Verdict, reason Reason) event {
	return func(d *driver) {
		d.t.Helper()
		got := d.next()
		if got.Step != Finish {
			d.t.Fatalf("at %v: got %+v, want the step Finish", d.now, got)
		}
		if got.Verdict != v || got.Reason != reason {
			d.t.Fatalf("at %v: got verdict %d with reason %d, want %d with %d",
				d.now, got.Verdict, got.Reason, v, reason)
		}
	}
}

// finishesWith expects the end with a response.
func finishesWith(o replica.Outcome) event {
	return func(d *driver) {
		d.t.Helper()
		got := d.next()
		if got.Step != Finish {
			d.t.Fatalf("at %v: got %+v, want the step Finish", d.now, got)
		}
		if got.Verdict != Responded {
			d.t.Fatalf("at %v: got verdict %d with reason %d, want Responded", d.now, got.Verdict, got.Reason)
		}
		if got.Response.Outcome != o {
			d.t.Fatalf("at %v: got a response with outcome %d, want %d", d.now, got.Response.Outcome, o)
		}
	}
}

func at(now replica.Time) event { return func(d *driver) { d.now = now } }

func mapIs(version uint64, epoch partition.Epoch, primary partition.NodeID) event {
	return func(d *driver) { d.m = placedMap(version, epoch, primary) }
}

// responded delivers a response. If the outcome is Done, the write has an entry.
func responded(o replica.Outcome, epoch partition.Epoch) event {
	return func(d *driver) {
		a := replica.Response{Outcome: o, Epoch: epoch}
		if o == replica.Done {
			a.Result.Sequence = 7
		}
		d.r.Responded(d.now, a)
	}
}

// nothingToDelete delivers the response to a DELETE of a missing key, which has no entry (W5).
func nothingToDelete(epoch partition.Epoch) event {
	return func(d *driver) { d.r.Responded(d.now, replica.Response{Outcome: replica.Done, Epoch: epoch}) }
}

// notPrimary delivers a rejection with a configuration.
func notPrimary(epoch partition.Epoch, primary partition.NodeID) event {
	return func(d *driver) {
		c := configuration(epoch, primary)
		d.r.Responded(d.now, replica.Response{Outcome: replica.NotPrimary, Epoch: epoch, Configuration: &c})
	}
}

var (
	atDeadline event = at(1000 * ms)
	rejected   event = responded(replica.NotPrimary, 5)
	maybeSent  event = func(d *driver) { d.r.Failed(d.now, true) }
	neverSent  event = func(d *driver) { d.r.Failed(d.now, false) }
	abandoned  event = func(d *driver) { d.r.Abandon(d.now) }
)

func TestRequest(t *testing.T) {
	t.Parallel()
	const get, put, del = replica.Get, replica.Put, replica.Delete
	tests := []struct {
		name   string
		action replica.Action
		script []event
	}{
		{"a write is applied", put, []event{sends("n1", 5), responded(replica.Done, 5), finishesWith(replica.Done)}},
		{"a read is served", get, []event{sends("n1", 5), responded(replica.Found, 5), finishesWith(replica.Found)}},
		{"a key is absent", get, []event{sends("n1", 5), responded(replica.NotFound, 5), finishesWith(replica.NotFound)}},
		{"a condition does not hold", put, []event{
			sends("n1", 5), responded(replica.PreconditionFailed, 5), finishesWith(replica.PreconditionFailed)}},
		{"the response may come after the deadline", put, []event{
			sends("n1", 5), waitsForResponse(250 * ms), at(250 * ms), waitsForResponse(500 * ms), at(1300 * ms), waitsForResponse(1500 * ms),
			responded(replica.Done, 5), finishesWith(replica.Done)}},
		{"a write without a response is unknown", put, []event{
			sends("n1", 5), at(1500 * ms), finishes(OutcomeUnknown, NoResponse)}},
		{"a read without a response is unavailable", get, []event{
			sends("n1", 5), at(1500 * ms), finishes(Unavailable, NoResponse)}},

		{"a write waits for a primary", put, []event{
			mapIs(11, 6, ""), waitsForMap(1000 * ms), mapIs(12, 7, "n2"), sends("n2", 7), responded(replica.Done, 7), finishesWith(replica.Done)}},
		{"there is no primary until the deadline", put, []event{mapIs(11, 6, ""), waitsForMap(1000 * ms), atDeadline, finishes(Unavailable, NoPrimary)}},
		{"a request before placement does not wait", put, []event{
			func(d *driver) { d.m = &partition.Map{Version: 3} }, finishes(Unavailable, NotPlaced)}},
		{"a request without a map does not wait", get, []event{func(d *driver) { d.m = nil }, finishes(Unavailable, NoMap)}},

		{"a rejection with an older configuration is retried later", put, []event{
			sends("n1", 5), notPrimary(4, "n2"), waitsForMap(5 * ms), at(5 * ms), sends("n1", 5)}},
		{"a rejection with a newer configuration is followed at once", put, []event{
			sends("n1", 5), notPrimary(6, "n2"), sends("n2", 6), responded(replica.Done, 6), finishesWith(replica.Done)}},
		{"a rejection names a newer epoch without a primary", put, []event{
			sends("n1", 5), notPrimary(6, ""), waitsForMap(1000 * ms), mapIs(11, 7, "n3"), sends("n3", 7)}},
		{"an older configuration does not replace a newer one", put, []event{
			sends("n1", 5), notPrimary(6, "n2"), sends("n2", 6), notPrimary(5, "n1"), waitsForMap(5 * ms), at(5 * ms), sends("n2", 6)}},
		{"a newer map replaces a response's configuration", put, []event{
			sends("n1", 5), notPrimary(6, "n2"), mapIs(12, 8, "n3"), sends("n3", 8)}},

		{"a read is retried after a lost lease", get, []event{
			sends("n1", 5), responded(replica.LeaseExpired, 5), waitsForMap(5 * ms), at(5 * ms), sends("n1", 5),
			responded(replica.Found, 5), finishesWith(replica.Found)}},
		{"a write is not in doubt after a lost lease", put, []event{
			sends("n1", 5), responded(replica.LeaseExpired, 5), atDeadline, finishes(Unavailable, LeaseLost)}},
		{"a write that was never sent is unavailable", put, []event{
			sends("n1", 5),
			neverSent,
			waitsForMap(5 * ms),
			atDeadline,
			finishes(Unavailable, Unreachable),
		}},
		{"a write that timed out at the primary is unavailable", put, []event{
			sends("n1", 5), at(1001 * ms), responded(replica.TimedOut, 5), finishes(Unavailable, NotReady)}},
		{"a write to a replica with a failed disk is unavailable", put, []event{
			sends("n1", 5), responded(replica.StorageFailed, 5), waitsForMap(5 * ms), atDeadline, finishes(Unavailable, ReplicaFailed)}},
		{"the backoff doubles up to a limit", put, []event{
			sends("n1", 5), rejected, waitsForMap(5 * ms), at(5 * ms), sends("n1", 5), rejected, waitsForMap(15 * ms),
			at(15 * ms), sends("n1", 5), rejected, waitsForMap(35 * ms), at(35 * ms), sends("n1", 5), rejected, waitsForMap(75 * ms),
			at(75 * ms), sends("n1", 5), rejected, waitsForMap(155 * ms), at(155 * ms), sends("n1", 5), rejected, waitsForMap(315 * ms),
			at(315 * ms), sends("n1", 5), rejected, waitsForMap(515 * ms), at(515 * ms), sends("n1", 5), rejected, waitsForMap(715 * ms)}},
		{"the backoff stays short without a connection", put, []event{
			sends("n1", 5), neverSent, waitsForMap(5 * ms), at(5 * ms), sends("n1", 5), neverSent, waitsForMap(15 * ms),
			at(15 * ms), sends("n1", 5), neverSent, waitsForMap(35 * ms), at(35 * ms), sends("n1", 5), neverSent, waitsForMap(55 * ms)}},
		{"a newer epoch ends the backoff", put, []event{
			sends("n1", 5), neverSent, waitsForMap(5 * ms), mapIs(11, 6, "n2"), sends("n2", 6)}},
		{"a newer map with the same epoch does not end the backoff", put, []event{
			sends("n1", 5), neverSent, waitsForMap(5 * ms), mapIs(11, 5, "n1"), waitsForMap(5 * ms)}},

		{"maybe sent: unknown", put, []event{
			sends("n1", 5), maybeSent, waitsForMap(5 * ms), atDeadline, finishes(OutcomeUnknown, NoResponse)}},
		{"maybe sent, then never sent: unknown", put, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sends("n1", 5), neverSent, atDeadline, finishes(OutcomeUnknown, Unreachable)}},
		{"maybe sent, then timed out in a later epoch: unknown", put, []event{
			sends("n1", 5), maybeSent, mapIs(11, 6, "n2"), sends("n2", 6), at(1000 * ms), responded(replica.TimedOut, 6),
			finishes(OutcomeUnknown, NotReady)}},
		{"maybe sent, then done: done", put, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sends("n1", 5), responded(replica.Done, 5), finishesWith(replica.Done)}},
		{"maybe sent, then 412 in the same epoch: 412", put, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sendsAttempt(2), responded(replica.PreconditionFailed, 5),
			finishesWith(replica.PreconditionFailed)}},
		{"maybe sent, then 412 in a later epoch: 412", put, []event{
			sends("n1", 5), maybeSent, mapIs(11, 6, "n2"), sends("n2", 6), responded(replica.PreconditionFailed, 6),
			finishesWith(replica.PreconditionFailed)}},
		{"maybe sent twice, then 412 in the second epoch: 412", put, []event{
			sendsAttempt(0), maybeSent, mapIs(11, 6, "n2"), sendsAttempt(0), maybeSent, at(5 * ms), sendsAttempt(3),
			responded(replica.PreconditionFailed, 6), finishesWith(replica.PreconditionFailed)}},
		{"maybe sent, then rejected before it reaches the replica: unknown", put, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sends("n1", 5), responded(replica.Overloaded, 0), atDeadline, finishes(OutcomeUnknown, NoResponse)}},
		{"maybe sent, then nothing to delete in a later epoch: done", del, []event{
			sends("n1", 5), maybeSent, mapIs(11, 6, "n2"), sends("n2", 6), nothingToDelete(6), finishesWith(replica.Done)}},
		{"there is nothing to delete", del, []event{sends("n1", 5), nothingToDelete(5), finishesWith(replica.Done)}},
		{"logged with an unknown outcome, then done in the next epoch", put, []event{
			sends("n1", 5), responded(replica.Unknown, 5), mapIs(11, 6, "n2"), sends("n2", 6), responded(replica.Done, 6),
			finishesWith(replica.Done)}},
		{"logged with an unknown outcome, then no primary", put, []event{
			sends("n1", 5), responded(replica.Unknown, 5), mapIs(11, 6, ""), waitsForMap(1000 * ms), atDeadline, finishes(OutcomeUnknown, NoPrimary)}},
		{"the request ID was closed", put, []event{sends("n1", 5), responded(replica.Forgotten, 5), finishes(OutcomeUnknown, NoResponse)}},
		{"an outcome of a later release leaves a write in doubt", put, []event{
			sends("n1", 5), responded(250, 5), atDeadline, finishes(OutcomeUnknown, NoResponse)}},

		{"the primary does not respond and another node becomes primary", put, []event{
			sends("n1", 5), mapIs(11, 6, "n2"), at(10 * ms), waitsForResponse(250 * ms), at(250 * ms), sends("n2", 6),
			responded(replica.Done, 6), finishesWith(replica.Done)}},
		{"the primary does not respond and the next one returns 412", put, []event{
			sends("n1", 5), mapIs(11, 6, "n2"), at(250 * ms), sends("n2", 6), responded(replica.PreconditionFailed, 6),
			finishesWith(replica.PreconditionFailed)}},
		{"the primary does not respond and the next one times out", put, []event{
			sends("n1", 5), mapIs(11, 6, "n2"), at(250 * ms), sends("n2", 6), atDeadline, responded(replica.TimedOut, 6),
			finishes(OutcomeUnknown, NotReady)}},
		{"the primary does not respond and the next one comes late", put, []event{
			sends("n1", 5), mapIs(11, 6, ""), at(250 * ms), waitsForResponse(500 * ms), mapIs(12, 7, "n3"), at(500 * ms), sends("n3", 7)}},
		{"the next primary comes just before the deadline", put, []event{
			sends("n1", 5), at(750 * ms), waitsForResponse(800 * ms), mapIs(11, 6, "n2"), at(800 * ms), sends("n2", 6)}},
		{"the same primary in a later epoch still responds", put, []event{
			sends("n1", 5), mapIs(11, 6, "n1"), at(250 * ms), waitsForResponse(500 * ms), responded(replica.Done, 6), finishesWith(replica.Done)}},
		{"the old primary is not given up after the deadline", put, []event{
			sends("n1", 5), mapIs(11, 6, "n2"), atDeadline, waitsForResponse(1250 * ms), at(1500 * ms), finishes(OutcomeUnknown, NoResponse)}},

		{"a read is never in doubt", get, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sends("n1", 5), responded(replica.Unknown, 5), atDeadline, finishes(Unavailable, NoResponse)}},
		{"a read is served after a lost attempt in the same epoch", get, []event{
			sends("n1", 5), maybeSent, at(5 * ms), sends("n1", 5), responded(replica.NotFound, 5), finishesWith(replica.NotFound)}},
		{"a read gets a write's response", get, []event{sends("n1", 5), responded(replica.Done, 5), waitsForMap(5 * ms)}},
		{"a write gets a read's response", put, []event{sends("n1", 5), responded(replica.Found, 5), waitsForMap(5 * ms)}},

		{"abandoned with an attempt in flight", put, []event{sends("n1", 5), abandoned, finishes(OutcomeUnknown, Abandoned)}},
		{"abandoned before any attempt", put, []event{mapIs(11, 6, ""), waitsForMap(1000 * ms), abandoned, finishes(Unavailable, Abandoned)}},
		{"abandoned after the end", put, []event{sends("n1", 5), responded(replica.Done, 5), abandoned, finishesWith(replica.Done)}},
		{"a response after the end changes nothing", put, []event{
			sends("n1", 5), at(1500 * ms), finishes(OutcomeUnknown, NoResponse), responded(replica.Done, 5), finishes(OutcomeUnknown, NoResponse)}},
		{"the map is empty after a write in doubt", put, []event{
			sends("n1", 5), maybeSent, func(d *driver) { d.m = &partition.Map{} }, finishes(OutcomeUnknown, NotPlaced)}},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			d := start(t, test.action)
			for _, e := range test.script {
				e(d)
			}
		})
	}
}

func TestResetStartsNewRequest(t *testing.T) {
	t.Parallel()
	d := start(t, replica.Put)
	for _, e := range []event{sends("n1", 5), maybeSent, atDeadline, finishes(OutcomeUnknown, NoResponse)} {
		e(d)
	}
	d.r.Reset(0, replica.Put, 3000*ms)
	if want := (Request{action: replica.Put, deadline: 3000 * ms}); !reflect.DeepEqual(d.r, want) {
		t.Fatalf("after Reset: got %+v, want %+v", d.r, want)
	}
	for _, e := range []event{sends("n1", 5), responded(replica.Done, 5), finishesWith(replica.Done)} {
		e(d)
	}
}

func TestNextDoesNotAllocate(t *testing.T) {
	m := placedMap(1, 5, "n1")
	a := replica.Response{Outcome: replica.Done, Epoch: 5, Result: entry.Result{Sequence: 1}}
	var r Request
	if n := testing.AllocsPerRun(100, func() {
		r.Reset(0, replica.Put, 1000)
		r.Next(0, m)
		r.Responded(1, a)
		r.Next(1, m)
	}); n != 0 {
		t.Fatalf("%v allocations per request, want 0", n)
	}
}
