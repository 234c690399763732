package simulation

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// snapshotPart is a part of a partition's snapshot. As between real nodes, the sender sends
// the next part after the reply to the last one. If the connection breaks, the sender asks on the next
// connection how many parts have arrived, and resumes there.
type snapshotPart int

const (
	partBegin       snapshotPart = iota // the metadata
	partFirstValues                     // half of the values
	partOtherValues                     // the other half, and the request results
	partEnd
)

// snapshotRetention is how long both ends keep a snapshot whose connection broke, as nodes
// do.
const snapshotRetention = 10 * time.Second

var (
	errSnapshotBroken  = errors.New("the transfer was interrupted")
	errUnwanted        = errors.New("the receiver does not want the snapshot")
	errUnknownSnapshot = errors.New("the receiver does not know the snapshot")
)

// snapshotKey identifies a snapshot at its receiver.
type snapshotKey struct {
	from      replica.Peer
	partition partition.ID
	id        uint64
}

// part returns the part that carries the value.
func (v *storedValue) part() snapshotPart {
	if v.key[len(v.key)-1]%2 == 0 {
		return partFirstValues
	}
	return partOtherValues
}

// sendReliably runs a function at the process at the other end of a connection. While the
// connection lasts, a message that a cut loses is resent. When the connection breaks, a message in
// flight is lost or arrives late.
func (p *process) sendReliably(to int, pid uint64, d time.Duration, arrive func(q *process)) {
	w := p.n.w
	w.after(d, func() {
		l := &p.links[to]
		other := w.nodes[to]
		connected := p.isAlive() && l.up && l.pid == pid
		switch {
		case !other.up || other.pid != pid: // the receiver has exited
		case connected && !w.net.isConnected(p.n.index, to):
			p.sendReliably(to, pid, w.between(50*time.Millisecond, time.Second), arrive)
		case connected || w.chance(0.5):
			other.process.later(0, func() { arrive(other.process) })
		}
	})
}

// replyReliably runs a function when the reply arrives. It never does if the connection has
// closed.
func (p *process) replyReliably(to int, pid uint64, arrive func()) {
	w := p.n.w
	p.later(w.net.delay(), func() {
		switch l := &p.links[to]; {
		case !l.up || l.pid != pid: // the reply is lost with the connection
		case !w.net.isConnected(p.n.index, to):
			p.replyReliably(to, pid, arrive)
		default:
			arrive()
		}
	})
}

// isAlive reports whether the process has not exited. It may be paused.
func (p *process) isAlive() bool { return p.n.up && p.n.process == p }
