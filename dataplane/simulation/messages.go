package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// send sends a message on the link to its node, if there is one.
func (p *process) send(e *replica.Envelope) {
	w := p.n.w
	to := p.machineIndexOf(e.To)
	m := e.Message
	w.trace.mix(uint64(m.Kind), uint64(to), uint64(m.Epoch), m.Last.Sequence, m.Previous.Sequence, m.Committed)
	if w.trace.text {
		w.logf("%s", describe(p.n.id, e))
	}

	l := p.links[to]
	if !l.up {
		w.coverage[messagesWithoutLink]++
		return
	}
	w.coverage.countMessage(&m)
	w.checkMessageRate()

	from := p.n.index
	body := recordMessage(w.codec, "message", m.Kind, wire.AppendMessage(nil, &m))
	p.withBeaconFaults(&m, func() {
		if d := w.nodes[to].queueForLearner(&m); d > 0 {
			w.after(d, func() { w.net.send(from, to, p.delivery(body, l, to)) })
			return
		}
		w.net.send(from, to, p.delivery(body, l, to))
	})
}

// withBeaconFaults calls send. For a beacon or a reply to one, the call may come late, or
// never.
func (p *process) withBeaconFaults(m *replica.Message, send func()) {
	w := p.n.w
	beacon := m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage
	switch {
	case !beacon || w.healed || !w.chance(w.profile.badBeacons):
		send()
	case w.chance(0.5):
		w.coverage[beaconsLost]++
	default:
		w.coverage[beaconsLate]++
		w.after(w.between(0, 2*time.Second), send)
	}
}

// delivery returns the function that hands a message to the process at the other end of the
// link.
func (p *process) delivery(body []byte, l link, to int) func() {
	w := p.n.w
	from := p.self
	senderPID := p.n.pid
	senderIndex := p.n.index
	other := w.nodes[to]

	return func() {
		if !other.up || other.pid != l.pid {
			return
		}

		receiver := other.process
		receiver.later(0, func() {
			if senderPID < receiver.newestPIDs[senderIndex] {
				w.coverage[messagesOutdated]++
				return
			}
			receiver.newestPIDs[senderIndex] = senderPID

			m := w.codec.decodeMessage(body) // a duplicate must be a separate value
			if !receiver.checkClusterVersion(m.ClusterVersion, "a message") {
				return
			}
			receiver.groupFor(&m).input(func(g *replica.ExecutorGroup, now replica.Time) { g.Step(now, from, &m) })
		})
	}
}

// maxMessagesPerSecond is far above what the clients' calls generate. Only a feedback loop, in which
// messages cause ever more messages, can reach it.
const maxMessagesPerSecond = 20_000

// checkMessageRate checks the number of messages between replicas in the current second.
func (w *world) checkMessageRate() {
	if second := w.now / instant(time.Second); second != w.currentSecond {
		w.currentSecond = second
		w.sentBeforeSecond = w.coverage[messagesSent]
	}
	if w.coverage[messagesSent]-w.sentBeforeSecond > maxMessagesPerSecond {
		w.fail(violation.Limit, "replicas sent more than %d messages in one second", maxMessagesPerSecond)
	}
}
