package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A node takes no partition over while another primary may serve reads under its promise. Otherwise it could commit a
// write that those reads miss (L2). Promises are only in memory, so a restarted node first waits for as long as its
// longest one may last (L5).
//
// A release ends that wait early. A former primary sends it only when it serves no more reads, and all its grants have
// ended. It frees the successor from the promises to the sender and to earlier primaries, whose leases had expired when
// the sender took over. Promises to later primaries hold, because the sender knows nothing of their leases (L4).

// promise binds this node not to take the partition over before the promise expires, except from the
// process that holds the promise (L2).
type promise struct {
	to    Peer
	epoch partition.Epoch // the latest epoch in which this node knew the process as primary
	until Time
}

// release is a former primary's message to its successor: the promises to the former primary are void (L4).
type release struct {
	pending   bool
	lastEpoch partition.Epoch // this node's last epoch as primary, or noEpoch if the release covers only this node
	nextAt    Time            // when the release is sent next
	remaining int             // how many more times the release is sent
}

// A release is not acknowledged, so it is simply sent several times.
const (
	releaseInterval = 100 * time.Millisecond
	releaseResends  = 20
)

// promise gives or extends the promise to a process that claims the partition (L2).
func (r *replica) promise(to Peer, epoch partition.Epoch, length time.Duration) {
	until := r.group.now.Add(length)
	r.release.lastEpoch = noEpoch // this promise may renew the lease of an earlier primary (L4)
	if r.conf != nil {
		epoch = max(epoch, r.conf.Epoch)
	}

	for i := range r.promises {
		if p := &r.promises[i]; p.to == to {
			p.until = max(p.until, until)
			p.epoch = max(p.epoch, epoch)
			return
		}
	}

	r.promises = slices.DeleteFunc(r.promises, func(p promise) bool { return p.until <= r.group.now })
	r.promises = append(r.promises, promise{to: to, epoch: epoch, until: until})
}

// hasActivePromise reports whether a promise has not expired yet.
func (r *replica) hasActivePromise() bool {
	for _, p := range r.promises {
		if r.group.now < p.until {
			return true
		}
	}
	return false
}

// inStartupWait reports whether promises, leases or grants of an earlier incarnation may still hold. Until then this
// node takes nothing over and releases nothing.
func (g *ExecutorGroup) inStartupWait() bool {
	return g.now < g.cfg.StartedAt.Add(g.cfg.EarlierPromise)
}

// startRelease schedules a release for the new primary. This replica's view no longer serves when
// the release is sent.
func (r *replica) startRelease() {
	r.release = release{pending: true, lastEpoch: r.release.lastEpoch, nextAt: r.group.now, remaining: releaseResends}
	r.publish()
	r.tryRelease()
}

// tryRelease sends the release, once all read grants of this node have expired or were returned (L4).
// The release is resent, because messages may be lost.
func (r *replica) tryRelease() {
	if !r.release.pending || r.conf.Primary == noNode || r.group.now < r.release.nextAt {
		return
	}
	if r.group.inStartupWait() || r.hasOutstandingGrants() {
		return
	}

	last := entry.Position{Epoch: r.release.lastEpoch}
	r.send(r.conf.Primary, Message{Kind: ReleasePromise, Configuration: r.conf, Last: last})
	r.release.nextAt = r.group.now.Add(releaseInterval)
	r.release.remaining--
	r.release.pending = r.release.remaining > 0
}

// onRelease ends the promise to the sender, and the promises to primaries before lastEpoch.
func (r *replica) onRelease(from Peer, lastEpoch partition.Epoch) {
	if r.role != Waiting {
		return
	}
	for i := range r.promises {
		if p := &r.promises[i]; p.to == from || p.epoch < lastEpoch {
			p.until = NoTime
		}
	}
	r.maybeBecomePrimary()
}
