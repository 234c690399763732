package executor

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// handleOutput carries out the output of the touched executor groups: first records, then messages, then
// responses, then the rest.
func (e *Executor) handleOutput() {
	for _, g := range e.touched {
		g.TakeOutput(&g.output)
		if len(g.output.Records) > 0 {
			e.appendToWAL(g)
		}
		e.outbox.add(g.number, g.output.Messages)
	}
	e.outbox.flush()

	// Response.CheckLease needs a clock reading from after the responses were produced. One reading serves them all.
	now := replica.NoTime
	for _, g := range e.touched {
		g.touched = false
		for i := range g.output.Responses {
			if now == replica.NoTime && g.output.Responses[i].Leased {
				now = e.Now()
			}
			e.respond(now, &g.output.Responses[i])
		}
		e.completed.Add(uint64(len(g.output.Responses)))
		e.passOn(&g.output)
		clear(g.output.Messages)
		clear(g.output.Responses)
	}
	e.touched = e.touched[:0]
}

// appendToWAL appends an executor group's records to the WAL. The WAL reads the slice until the records are synced,
// so the group gets another slice for its next records.
func (e *Executor) appendToWAL(g *ownedGroup) {
	number := g.number
	records := g.output.Records
	upTo := g.output.LastRecord
	after := upTo - uint64(len(records))

	g.output.Records = nil
	if spare, ok := recordsPool.Get().(*[]entry.Record); ok {
		g.output.Records = *spare
	}
	e.Metrics.Records.Add(float64(len(records)))

	bytes := recordBytes(records)
	e.unsynced.Add(bytes)
	e.WAL.Append(records, func() {
		e.unsynced.Add(-bytes)
		e.inbox.addSynced(number, after, upTo)
		records = emptied(records)
		recordsPool.Put(&records)
	})
}

// recordsPool recycles empty slices of records.
var recordsPool sync.Pool

// respond frees the memory and the reservation of a request, and sends its response. now is used only to check the
// lease, so it may be replica.NoTime if the response does not depend on one.
func (e *Executor) respond(now replica.Time, response *replica.Response) {
	r := response.Tag.(*request)
	e.requests.remove(r)
	if r.reservation != nil {
		e.large.release(e.Now(), r.reservation)
		e.inbox.signal() // the next large write may begin
	}
	e.held.Add(-r.size)

	switch response.Outcome {
	case replica.Overloaded:
		e.Metrics.OperationsRejected[metrics.RejectedByMemory].Inc()
	case replica.DiskFull:
		e.Metrics.OperationsRejected[metrics.RejectedByDisk].Inc()
	default: // the operation was not rejected for lack of resources
	}

	r.respond(response.CheckLease(now))
}

// passOn passes observations, overdue transactions, proposals and snapshot requests to the node, and starts the reads
// of retained logs.
func (e *Executor) passOn(o *replica.Output) {
	for _, obs := range o.Observations {
		e.Host.Report(obs)
	}
	for _, overdue := range o.Overdue {
		e.Host.Recover(overdue)
	}
	for _, change := range o.Changes {
		onDropped := func() { // no coordinator has received the proposal (C1)
			e.tell(change.Partition, func(group *replica.ExecutorGroup, now replica.Time) {
				group.ChangeNotSent(now, change)
			})
		}
		e.Coordinators.ProposeNotify(change, onDropped)
	}
	for _, read := range o.RetainedReads {
		e.readRetained(read)
	}
	for _, s := range o.SnapshotRequests {
		e.Snapshots.Send(s)
	}
}
