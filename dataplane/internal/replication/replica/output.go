package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// An executor group does no I/O itself, but collects the work of its inputs for the driver. It acknowledges and commits
// only entries that the driver has reported as synced, so the driver may send messages before the records reach the
// disk (W2, W3). A fenced group hands out nothing but responses (F1).

// Output is the work that an ExecutorGroup leaves to its driver. The driver hands the records to the WAL, then
// sends the messages and the responses, and does the rest. The driver does not wait for the WAL in
// between: the executor group acknowledges and commits entries only after ExecutorGroup.Synced.
type Output struct {
	// Records are for the WAL. The records of each partition are in order.
	Records []entry.Record
	// LastRecord is the number of the last record, for ExecutorGroup.Synced; zero without records. The
	// records of an executor group are numbered from 1.
	LastRecord       uint64
	Messages         []Envelope
	Responses        []Response
	Changes          []partition.Change // proposals for the coordinators; the executor group resends lost ones
	RetainedReads    []RetainedRead
	SnapshotRequests []SnapshotRequest
	Observations     []Observation
	Overdue          []Overdue // the driver runs twophase.Recover for each
}

// TakeOutput moves the output of all inputs since the last call into out. It reuses the slices of out,
// and so overwrites their previous contents.
func (g *ExecutorGroup) TakeOutput(out *Output) {
	if g.fenced {
		g.discardOutput()
	}

	for i := 0; i < len(g.sendQueue); i++ { // sending may queue more
		g.sendQueue[i].sendQueued = false
		g.sendQueue[i].sendPending()
	}
	g.sendQueue = g.sendQueue[:0]
	g.startRetainedRead()
	if g.shouldSendBeacons() {
		g.sendBeacons()
	}

	g.out.LastRecord = 0
	if len(g.out.Records) > 0 {
		g.out.LastRecord = g.lastRecord
	}

	empty := Output{
		Records:          out.Records[:0],
		Messages:         out.Messages[:0],
		Responses:        out.Responses[:0],
		Changes:          out.Changes[:0],
		RetainedReads:    out.RetainedReads[:0],
		SnapshotRequests: out.SnapshotRequests[:0],
		Observations:     out.Observations[:0],
		Overdue:          out.Overdue[:0],
	}
	*out = g.out
	g.out = empty
}
