package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Output is the work that a Shard has for its driver. The driver hands the records to the log, then
// sends the messages, gives the answers, and does the rest. It does not wait for the log in
// between: the group acknowledges and commits entries only after Shard.Synced.
type Output struct {
	// Records are for the shared log, those of each partition in order.
	Records []entry.Record
	// LastRecord is the number of the last record, for Shard.Synced; zero without records. The
	// records of a group are numbered from 1.
	LastRecord       uint64
	Messages         []Envelope
	Answers          []Answer
	Changes          []partition.Change // for the coordinators; the group repeats those that get lost
	SnapshotRequests []SnapshotRequest
	Findings         []Finding
}

// TakeOutput moves the output of all inputs since the last call into out. It reuses the slices of
// out, so their previous contents are lost.
func (g *Shard) TakeOutput(out *Output) {
	if g.fenced {
		g.discardOutput()
	}
	for i := 0; i < len(g.sendQueue); i++ { // sending may queue more
		g.sendQueue[i].sendQueued = false
		g.sendQueue[i].sendPending()
	}
	g.sendQueue = g.sendQueue[:0]
	if g.shouldSendBeacons() {
		g.sendBeacons()
	}
	g.out.LastRecord = 0
	if len(g.out.Records) > 0 {
		g.out.LastRecord = g.lastRecord
	}
	*out, g.out = g.out, Output{
		Records: out.Records[:0], Messages: out.Messages[:0], Answers: out.Answers[:0],
		Changes: out.Changes[:0], SnapshotRequests: out.SnapshotRequests[:0], Findings: out.Findings[:0],
	}
}

// queueSend makes the next TakeOutput call sendPending.
func (r *replica) queueSend() {
	if !r.sendQueued {
		r.sendQueued = true
		r.g.sendQueue = append(r.g.sendQueue, r)
	}
}

// sendPending sends the entries that other replicas lack, or the acknowledgement that is due.
func (r *replica) sendPending() {
	switch r.role {
	case Secondary, Learner:
		r.sendAck()
	case Comparing, Committing, Serving:
		r.broadcastAppend()
	case Idle, Waiting:
	}
}

func (r *replica) answer(a Answer) {
	a.Partition, a.Lineage = r.id, r.lineage
	if r.conf != nil {
		a.Epoch = r.conf.Epoch
	}
	r.g.out.Answers = append(r.g.out.Answers, a)
}

func (r *replica) send(to partition.NodeID, m Message) {
	m.Partition = r.id
	if m.Epoch == 0 {
		m.Epoch = r.conf.Epoch
	}
	r.g.send(to, m)
}

func (g *Shard) send(to partition.NodeID, m Message) {
	g.out.Messages = append(g.out.Messages, Envelope{To: to, Message: m})
}
