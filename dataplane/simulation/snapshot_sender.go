package simulation

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// noConnection is the connection of a sender that waits for one.
const noConnection = 0

// outgoingSnapshot is a snapshot that is being sent to a learner.
//
// The sender waits for the throttle (sendNext), sends one part (sendPart), and repeats that after each reply. If the
// connection breaks (handleDisconnect), it asks on a new one how many parts have arrived (queryProgress), and
// continues from there (resume). Every transfer ends in finish.
type outgoingSnapshot struct {
	p           *process
	request     replica.SnapshotRequest
	meta        replica.SnapshotMeta
	image       *replicaState
	to          int          // the index of the learner's machine
	connection  uint64       // the ID of the connection, or noConnection while the sender waits for one
	isThrottled bool         // the throttle delays the next part; the sender notices a break after the delay
	nextPart    snapshotPart // the first part without a reply
	isQuerying  bool         // the sender asks how many parts have arrived
	brokenAt    instant      // when the sender began to ask
}

// sendSnapshot sends a partition's state to a learner, after a delay until a slot is free.
func (p *process) sendSnapshot(req replica.SnapshotRequest) {
	w := p.n.w
	w.coverage[snapshotsRequested]++
	p.later(w.between(0, w.profile.snapshotTime/4), func() { p.startSnapshot(req) })
}

// startSnapshot captures the state and sends its first part, if the replica still wants that.
func (p *process) startSnapshot(req replica.SnapshotRequest) {
	isWanted := false
	p.group(req.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) { // input calls this at once
		isWanted = g.StartSnapshotSend(now, req)
	})
	o := &outgoingSnapshot{p: p, request: req, to: p.machineIndexOf(req.To)}
	if !isWanted {
		o.finish(errUnwanted)
		return
	}

	state := p.states[req.Partition]
	if state == nil || !p.links[o.to].up || state.readFile(wholeFile) != nil {
		o.finish(errSnapshotBroken)
		return
	}

	o.capture(state)
	p.n.w.logf("%s sends snapshot %d of %s at sequence %d to %s",
		p.n.id, req.ID, req.Partition, o.meta.Applied.Sequence, req.To)
	p.outgoing = append(p.outgoing, o)
	o.connection = p.links[o.to].id
	o.sendNext()
}

// capture copies the replica's state into the snapshot, and describes that copy in meta.
func (o *outgoingSnapshot) capture(state *replicaState) {
	req := o.request
	o.image = state.clone(nil)
	o.image.RetainLog(false)

	status, _ := o.p.replicasWith(req.Partition).Status(req.Partition)
	o.image.lineage = status.Lineage
	o.meta = replica.SnapshotMeta{
		Partition: req.Partition,
		Epoch:     req.Epoch,
		Lineage:   status.Lineage,
		ID:        req.ID,
		Applied:   state.applied,
	}
}

func (o *outgoingSnapshot) key() snapshotKey {
	return snapshotKey{from: o.p.self, partition: o.request.Partition, id: o.request.ID}
}

// sendNext sends the next part after a delay.
func (o *outgoingSnapshot) sendNext() {
	w := o.p.n.w
	if o.nextPart == partBegin {
		o.sendPart(w.net.delay())
		return
	}

	pause := w.between(0, w.profile.snapshotTime/2)
	transit := w.net.delay() + w.between(0, w.profile.snapshotTime/2)
	if w.pendingInterruptions > 0 && !w.healed {
		w.pendingInterruptions--
		window := (pause + transit) * 5 / 4 // the fault may also strike shortly after the part has arrived
		w.after(w.between(0, window), o.injectInterruption)
	}

	o.isThrottled = true
	o.p.later(pause, func() { o.sendAfterThrottle(transit) })
}

// sendAfterThrottle sends the next part, unless the transfer was cancelled or the link has broken during the pause.
func (o *outgoingSnapshot) sendAfterThrottle(transit time.Duration) {
	o.isThrottled = false
	if !o.p.replicasWith(o.request.Partition).IsSnapshotSendActive(o.request) {
		o.finish(errUnwanted)
		return
	}

	l := &o.p.links[o.to]
	if !l.up {
		o.handleDisconnect()
		return
	}
	if l.id != o.connection {
		o.p.n.w.coverage[snapshotsReconnected]++
		o.connection = l.id
	}
	o.sendPart(transit)
}

// sendPart sends the next part, which arrives after the transit time, and handles the reply.
func (o *outgoingSnapshot) sendPart(transit time.Duration) {
	p := o.p
	connection := o.connection
	number := o.nextPart
	pid := p.links[o.to].pid

	p.sendReliably(o.to, pid, transit, func(receiver *process) {
		err := receiver.receivePart(o, connection, number)
		p.replyReliably(o.to, pid, func() {
			if connection == o.connection { // otherwise the sender has given up this connection
				o.handlePartReply(number, err)
			}
		})
	})
}

func (o *outgoingSnapshot) handlePartReply(number snapshotPart, err error) {
	switch {
	case errors.Is(err, errUnknownSnapshot) && number != partBegin:
		o.handleDisconnect() // the receiver knows the snapshot by an earlier connection
	case err != nil:
		o.finish(err)
	case number == partEnd:
		o.finish(nil)
	default:
		o.nextPart++
		o.sendNext()
	}
}

// injectInterruption injects a fault while a part is in flight: the connection breaks, or
// the learner's process restarts.
func (o *outgoingSnapshot) injectInterruption() {
	p := o.p
	w := p.n.w
	to := w.nodes[o.to]
	if !p.isAlive() || o.connection == noConnection || w.healed {
		return
	}

	w.coverage[faultSnapshotInterrupted]++
	w.logf("the snapshot of %s to %s is interrupted", o.request.Partition, to.id)
	if to.up && w.chance(0.5) {
		to.crash(processExit)
		to.startAfter(w.between(20*time.Millisecond, time.Second))
		return
	}
	p.later(0, func() { p.disconnect(o.to) })
}

// handleDisconnect handles the loss of the connection.
func (o *outgoingSnapshot) handleDisconnect() {
	w := o.p.n.w
	if o.connection == noConnection || o.isThrottled {
		return // the sender already waits for another connection, or sendAfterThrottle will notice
	}

	w.coverage[snapshotsInterrupted]++
	o.connection = noConnection
	if o.nextPart == partBegin { // the receiver has confirmed nothing, so there is nothing to resume
		o.finish(errSnapshotBroken)
		return
	}

	if !o.isQuerying {
		o.isQuerying = true
		o.brokenAt = w.now
	}
	o.queryLater()
}

func (o *outgoingSnapshot) queryLater() {
	o.p.later(o.p.n.w.between(50*time.Millisecond, time.Second), o.queryProgress)
}

// queryProgress asks the receiver how many parts have arrived, once there is a connection.
func (o *outgoingSnapshot) queryProgress() {
	p := o.p
	w := p.n.w
	l := p.links[o.to]
	switch {
	case w.now > o.brokenAt.add(snapshotRetention):
		o.finish(errSnapshotBroken)
		return
	case !l.up:
		o.queryLater()
		return
	}

	connection := l.id
	o.connection = connection
	p.sendReliably(o.to, l.pid, w.net.delay(), func(receiver *process) {
		received, err := receiver.resumeSnapshot(o.key(), o.meta, connection)
		p.replyReliably(o.to, l.pid, func() {
			if connection == o.connection {
				o.resume(received, err)
			}
		})
	})
}

// resume continues after the parts that have reached the receiver. The reply to the last part may
// have been lost.
func (o *outgoingSnapshot) resume(received snapshotPart, err error) {
	o.isQuerying = false
	switch {
	case err != nil:
		o.finish(err)
		return
	case received == o.nextPart+1:
		o.nextPart++
	case received != o.nextPart:
		o.finish(errSnapshotBroken)
		return
	}

	o.p.n.w.coverage[snapshotsResumed]++
	o.sendNext()
}

// finish informs the replica that the snapshot has ended. err is nil if the receiver has
// installed it.
func (o *outgoingSnapshot) finish(err error) {
	p := o.p
	p.outgoing = slices.DeleteFunc(p.outgoing, func(other *outgoingSnapshot) bool { return other == o })
	o.connection = noConnection
	p.later(0, func() {
		p.group(o.request.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) {
			g.FinishSnapshotSend(now, o.request, err)
		})
	})
}
