package simulation

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// describe returns a message between replicas in one line, for the trace. Positions are
// written as sequence/epoch.
func describe(from partition.NodeID, e *replica.Envelope) string {
	m := &e.Message
	s := fmt.Sprintf("%s > %s %s", from, e.To, messageNames[m.Kind])
	switch m.Kind {
	case replica.BeaconMessage:
		s += fmt.Sprintf(" %d", m.Beacon.ID)
		for _, c := range m.Beacon.Claims {
			s += fmt.Sprintf(" claims %s epoch %d", c.Partition, c.Epoch)
		}
		return s
	case replica.BeaconReplyMessage:
		s += fmt.Sprintf(" %d", m.Reply.ID)
		for _, r := range m.Reply.Rejected {
			s += fmt.Sprintf(" rejects %s", r.Partition)
		}
		return s
	default: // all other messages are about one partition
	}

	s += fmt.Sprintf(" %s epoch %d previous %d/%d last %d/%d committed %d", m.Partition, m.Epoch,
		m.Previous.Sequence, m.Previous.Epoch, m.Last.Sequence, m.Last.Epoch, m.Committed)
	if m.Mismatch {
		s += " mismatch"
	}
	for _, sent := range m.Entries {
		s += " " + describeEntry(sent)
	}
	return s
}

func describeEntry(e *entry.Entry) string {
	if s := e.Step(); s != nil {
		return fmt.Sprintf("[%d/%d %s %s]", e.Sequence, e.Epoch, entryNames[e.Kind], describeStep(s))
	}
	return fmt.Sprintf("[%d/%d %s %q request %d]", e.Sequence, e.Epoch, entryNames[e.Kind], e.Key, e.Request.Counter)
}

var messageNames = map[replica.MessageKind]string{
	replica.Probe:              "probe",
	replica.ProbeReply:         "probe reply",
	replica.Fetch:              "fetch",
	replica.FetchReply:         "fetch reply",
	replica.Append:             "append",
	replica.Ack:                "ack",
	replica.Reject:             "reject",
	replica.WrongEpoch:         "wrong epoch",
	replica.ReleasePromise:     "release promise",
	replica.BeaconMessage:      "beacon",
	replica.BeaconReplyMessage: "beacon reply",
	replica.HashCheck:          "hash check",
	replica.HashReply:          "hash reply",
	replica.MarkCorrupt:        "mark corrupt",
}

var entryNames = map[entry.Kind]string{
	entry.Noop:        "no-op",
	entry.Put:         "put",
	entry.Delete:      "delete",
	entry.Transaction: "transaction",
	entry.Prepare:     "prepare",
	entry.Decide:      "decide",
	entry.Finish:      "finish",
	entry.Forget:      "forget",
}

var actionNames = map[replica.Action]string{
	replica.Get:      "get",
	replica.Put:      "put",
	replica.Delete:   "delete",
	replica.Touch:    "touch",
	replica.Transact: "transact",
	replica.Inspect:  "inspect",
	replica.Prepare:  "prepare",
	replica.Decide:   "decide",
	replica.Resolve:  "resolve",
	replica.Finish:   "finish",
	replica.Forget:   "forget",
}

func (q *request) String() string {
	if q.op.Part == nil {
		return q.call.String()
	}
	what := fmt.Sprintf("%s of %s in %s", actionNames[q.op.Action], describeStep(&q.op.Part.Step), q.op.Partition)
	if q.call == nil {
		return what + " for a recovery"
	}
	return fmt.Sprintf("%s for call %d", what, q.call.index)
}

func describeStep(s *entry.Step) string {
	return fmt.Sprintf("try %.4s.%d.%d branch %d", s.ID.Origin, s.ID.Incarnation, s.ID.Counter, s.Branch)
}

func describeResult(r state.Result) string {
	s := ""
	if r.Err != nil {
		s = r.Err.Error()
	}
	for _, v := range r.Partitions {
		if v.Err != nil {
			s += "; " + v.Err.Error()
		}
	}
	return s
}

func describeConfiguration(c *partition.Configuration) string {
	return fmt.Sprintf("%s epoch %d min-in-sync %d primary %q in sync %v learners %v eligible %v unavailable %v",
		c.ID, c.Epoch, c.MinInSync, c.Primary,
		partition.NodeIDs(c.Replicas), partition.NodeIDs(c.Learners),
		partition.NodeIDs(c.Eligible), partition.NodeIDs(c.Unavailable))
}

// describePartition returns a partition's configuration, and the status of each replica.
func (w *world) describePartition(id partition.ID) string {
	m := w.raft.machine.Map()
	c, ok := m.Partition(id)
	if !ok {
		return "not placed"
	}

	s := describeConfiguration(c)
	for _, n := range w.nodes {
		if !n.up {
			continue
		}
		if status, ok := n.process.replicasWith(id).Status(id); ok {
			s += fmt.Sprintf("; %s: %s epoch %d %v", n.id, status.Role, status.Epoch, status.Mark)
			s += fmt.Sprintf(" log %d to %d durable %d committed %d queued %d",
				status.FirstSequence, status.Last, status.Durable, status.Committed, status.QueuedOperations)
			if status.CommitWait.Cause != replica.NoWait {
				s += fmt.Sprintf(" commits wait for %+v", status.CommitWait)
			}
		}
	}
	return s
}

func describeTransaction(t *transaction.Transaction) string {
	if t == nil {
		return ""
	}

	s := ""
	for i := range t.Checks {
		s += fmt.Sprintf(" check %s %d", t.Checks[i].Key, t.Checks[i].Condition)
	}
	return s + " then" + describeOps(t.Then) + " else" + describeOps(t.Else)
}

func describeOps(ops []transaction.Op) string {
	s := ""
	for i := range ops {
		s += fmt.Sprintf(" %d(%s %q %+d)", ops[i].Action, ops[i].Key, ops[i].Value, ops[i].Delta)
	}
	return s
}
