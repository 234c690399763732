package cluster

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// renewInterval is the time between two renewals of the lease.
	renewInterval = 500 * time.Millisecond
	// renewalRetryInterval is the time after which a renewal without a reply is retried.
	renewalRetryInterval = 250 * time.Millisecond
	// minOwnerPause and maxOwnerPause limit the pause between two requests for a partition that
	// still has an owner. The pause doubles each time.
	minOwnerPause = 10 * time.Millisecond
	maxOwnerPause = 250 * time.Millisecond
	// idleOwnerPause is how long the loop sleeps while there is nothing to renew. Own wakes it earlier.
	idleOwnerPause = time.Hour
)

// renewals schedules the next renewal. A renewal is the message that extends this process's lease on the partitions
// that it owns, and that carries its requests to acquire or give up partitions. All times are readings of Config.Clock.
type renewals struct {
	sentAt        time.Duration // when the last renewal was sent
	requestsDueAt time.Duration // requests for changes may be resent from this time on
	pause         time.Duration // the current backoff between such requests
	unanswered    int           // the renewals sent since the last reply
}

// hurry lets the next renewal begin soon, because the application wants another change.
func (r *renewals) hurry(now time.Duration) {
	r.pause = minOwnerPause
	r.requestsDueAt = min(r.requestsDueAt, now+minOwnerPause)
}

// dueAt returns when the next renewal is due. It is due sooner if it carries requests to acquire or give up partitions.
func (r *renewals) dueAt(hasRequests bool) time.Duration {
	at := r.sentAt + renewInterval
	if r.unanswered > 0 {
		at = r.sentAt + renewalRetryInterval
	}
	if hasRequests {
		at = min(at, r.requestsDueAt)
	}
	return at
}

// run renews the lease while the application owns partitions, until the client is closed. It sends nothing while the
// application neither owns nor wants any, unless the cluster is ephemeral and the node's own lease must be renewed.
func (o *owners) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer o.endAll(errClosed)

	var last *partition.Map
	isWoken := false // an event has woken the loop, not the timer
	for {
		newMap := o.c.maps.Changed()
		if m := o.c.Map(); m != last {
			last = m
			o.endMoved(m)
		}

		// Events often come in bursts, so wait a moment and let one renewal cover them all.
		if isWoken && !o.c.gather(o.wake) {
			return
		}

		wait, watchesMap := o.maintainLeases()
		if !watchesMap {
			newMap = nil // no ownership depends on the map, so a new one need not wake the loop
		}
		timer.Reset(wait)
		select {
		case <-o.c.ctx.Done():
			return
		case <-o.wake:
			isWoken = true
		case <-newMap:
			isWoken = true
		case <-timer.C:
			isWoken = false
		}
	}
}

// endMoved ends the ownerships of partitions that have another primary.
func (o *owners) endMoved(m *partition.Map) {
	o.endEach(func(id partition.ID) error {
		if p, placed := m.Partition(id); !placed || p.Primary != o.c.config.NodeID {
			return ErrNotPrimary
		}
		return nil
	})
}

// maintainLeases ends the ownerships whose lease has expired, and sends a renewal if one is due. It returns how long
// the next call can wait, and whether a new map may require an earlier one.
//
// One renewal extends two leases: that of the ownerships and, in an ephemeral cluster, that of the node itself.
func (o *owners) maintainLeases() (wait time.Duration, watchesMap bool) {
	o.mu.Lock()
	now := o.c.config.Clock()
	lost := o.mu.holder.Expire(now)
	o.updateWanted()
	isIdle := o.mu.holder.IsIdle() && !o.c.lease.required.Load()
	watchesMap = len(o.mu.waiting)+len(o.mu.unreleased) > 0

	isDue := now >= o.mu.renewals.dueAt(o.mu.holder.HasRequests())
	if isDue && !isIdle {
		o.sendRenewal(now)
	}
	wait = o.untilNextDeadline(now)
	o.mu.Unlock()

	o.endLost(lost)
	o.c.lease.update()
	if isIdle {
		return idleOwnerPause, watchesMap
	}
	return wait, watchesMap
}

// untilNextDeadline returns the time until the next renewal is due or either lease expires. The caller holds mu.
func (o *owners) untilNextDeadline(now time.Duration) time.Duration {
	wait := o.mu.renewals.dueAt(o.mu.holder.HasRequests()) - now
	for _, left := range []time.Duration{o.mu.holder.Remaining(now), o.c.lease.Remaining(now)} {
		if left > 0 {
			wait = min(wait, left)
		}
	}
	return wait
}

// sendRenewal sends the renewal that is due. Its requests are resent after the longest pause, unless a reply or a new
// request sets another time. The caller holds mu.
func (o *owners) sendRenewal(now time.Duration) {
	o.mu.renewals.sentAt = now
	o.mu.renewals.requestsDueAt = now + maxOwnerPause
	o.send(o.mu.holder.Renew(now))
}

// updateWanted asks for each partition that a call of Own waits for, if this node is the primary
// and the application has released any earlier ownership of the partition. The caller holds mu.
func (o *owners) updateWanted() {
	m := o.c.Map()
	o.mu.holder.Want(func(yield func(partition.ID) bool) {
		for id := range o.mu.waiting {
			isWanted := o.mayOwn(m, id) && o.mu.unreleased[id] == nil
			if isWanted && !yield(id) {
				return
			}
		}
	})
}

// sendResignation sends a last renewal, which gives up the node's lease.
func (o *owners) sendResignation() (replied <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.mu.holder.Renew(o.c.config.Clock())
	r.Resign = true
	return o.send(r)
}

// send sends a renewal to the leader, or to another coordinator if earlier ones got no reply. It
// closes the returned channel after the reply. The caller holds mu.
func (o *owners) send(r ownership.SentRenewal) (replied chan struct{}) {
	replied = make(chan struct{})
	link := o.c.maps.BestCoordinator()
	unanswered := o.mu.renewals.unanswered
	if others := o.c.maps.ConnectedCoordinators(); unanswered > 0 && len(others) > 0 {
		link = others[unanswered%len(others)]
	}
	o.mu.renewals.unanswered++
	if link == nil || o.c.maps.Fenced() != nil {
		return replied // the channel stays open, as if the renewal had been lost
	}

	mapclient.Request(link, protocol.RenewOwnership{Renewal: r.Renewal}, func(reply protocol.Reply, err error) {
		defer close(replied)
		if err != nil || reply.Code != protocol.OK {
			o.c.log.Debug("lease of owned partitions not renewed; retrying", "reason", reply.Text, "err", err)
			return
		}
		o.handleReply(&r, &reply.Ownership)
	})
	return replied
}

// handleReply begins and ends ownerships according to the reply to a renewal, and schedules the next request.
func (o *owners) handleReply(r *ownership.SentRenewal, reply *ownership.Reply) {
	if reply.NodeRenewed {
		o.c.lease.extend(r.SentAt)
	}

	o.mu.Lock()
	now := o.c.config.Clock()
	gained, lost := o.mu.holder.Take(now, r, reply)
	for _, held := range gained {
		o.begin(held)
	}
	o.mu.renewals.unanswered = 0
	o.mu.renewals.requestsDueAt = now + o.mu.renewals.pause
	o.mu.renewals.pause = min(2*o.mu.renewals.pause, maxOwnerPause)
	o.notifyChanged()
	o.mu.Unlock()

	o.endLost(lost)
	signal(o.wake)
}

// endLost cancels the contexts of the ownerships that have expired, or that the coordinators did not renew.
func (o *owners) endLost(lost []*ownership.Ownership) {
	for _, held := range lost {
		o.mu.Lock()
		own := o.mu.unreleased[held.Partition]
		o.mu.Unlock()
		if own == nil || own.held != held { // the application has released the ownership
			continue
		}

		cause := ErrNotPrimary // the coordinators knew of the new primary before this node
		if own.held.HasExpired(o.c.config.Clock()) {
			cause = ErrLeaseExpired
		}
		own.end(cause)
	}
}
