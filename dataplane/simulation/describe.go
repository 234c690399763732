package simulation

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// describe returns a message between replicas in one line, for the trace. Positions are
// written as sequence/epoch.
func describe(from partition.NodeID, e *replica.Envelope) string {
	m := &e.Message
	s := fmt.Sprintf("%s > %s %s", from, e.To, kindNames[m.Kind])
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
	default:
	}

	s += fmt.Sprintf(" %s epoch %d previous %d/%d last %d/%d committed %d", m.Partition, m.Epoch,
		m.Previous.Sequence, m.Previous.Epoch, m.Last.Sequence, m.Last.Epoch, m.Committed)
	if m.Mismatch {
		s += " mismatch"
	}
	for _, e := range m.Entries {
		s += " " + describeEntry(e)
	}
	return s
}

func describeEntry(e *entry.Entry) string {
	if s := e.Step(); s != nil {
		return fmt.Sprintf("[%d/%d %s %s]", e.Sequence, e.Epoch, entryNames[e.Kind], describeStep(s))
	}
	return fmt.Sprintf("[%d/%d %s %q request %d]", e.Sequence, e.Epoch, entryNames[e.Kind], e.Key, e.Request.Counter)
}

var kindNames = map[replica.MessageKind]string{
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
	entry.Noop: "no-op", entry.Put: "put", entry.Delete: "delete", entry.Transaction: "transaction",
	entry.Prepare: "prepare", entry.Decide: "decide", entry.Finish: "finish", entry.Forget: "forget",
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
