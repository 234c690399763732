package replica

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Entries and acknowledgements are sent once for each batch of inputs, so that they share messages. Every message about
// a partition names an epoch, which lets the receiver reject those of a deposed primary (W4).

// queueSend makes the next TakeOutput call sendPending.
func (r *replica) queueSend() {
	if !r.sendQueued {
		r.sendQueued = true
		r.group.sendQueue = append(r.group.sendQueue, r)
	}
}

// sendPending sends the entries that other replicas lack, or the acknowledgement that is due.
func (r *replica) sendPending() {
	switch r.role {
	case Secondary, Learner:
		r.sendAck()
	case Comparing, Committing, Serving:
		r.broadcastAppend()
	case Idle, Waiting: // these roles neither follow nor replicate
	}
}

func (r *replica) respond(response Response) {
	response.Partition = r.id
	response.Lineage = r.lineage
	if r.conf != nil {
		response.Epoch = r.conf.Epoch
	}
	r.group.out.Responses = append(r.group.out.Responses, response)
}

func (r *replica) send(to partition.NodeID, m Message) {
	if m.Kind == Ack {
		r.assertMayAck(m.Last.Sequence)
	}

	m.Partition = r.id
	if m.Epoch == noEpoch {
		m.Epoch = r.conf.Epoch
	}
	r.group.send(to, m)
}

func (g *ExecutorGroup) send(to partition.NodeID, m Message) {
	m.ClusterVersion = g.clusterVersion
	g.out.Messages = append(g.out.Messages, Envelope{To: to, Message: m})
}
