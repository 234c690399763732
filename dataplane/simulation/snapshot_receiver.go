package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// slowInstallChance is the probability that a busy disk delays the installation of a snapshot by seconds.
const slowInstallChance = 0.1

// incomingSnapshot is a snapshot that a learner has received in part.
type incomingSnapshot struct {
	key        snapshotKey
	meta       replica.SnapshotMeta
	connection uint64       // parts on any other connection are late
	received   snapshotPart // number of parts
	image      *replicaState
}

// receivePart handles the next part of a snapshot. The last part installs the snapshot.
func (p *process) receivePart(o *outgoingSnapshot, connection uint64, number snapshotPart) error {
	if number == partBegin {
		return p.beginSnapshot(o, connection)
	}

	in := p.findIncoming(o.key())
	if in == nil || in.connection != connection {
		return errUnknownSnapshot
	}
	if err := in.addPart(o, number); err != nil {
		p.dropIncoming(in)
		return err
	}
	if number != partEnd {
		return nil
	}

	p.dropIncoming(in)
	if !p.replicasWith(in.meta.Partition).WantsSnapshot(in.meta) {
		return errUnwanted
	}
	p.installSnapshot(in.meta, in.image)
	return nil
}

// beginSnapshot handles the first part, which replaces any unfinished snapshot of the same partition.
func (p *process) beginSnapshot(o *outgoingSnapshot, connection uint64) error {
	p.incoming = slices.DeleteFunc(p.incoming, func(other *incomingSnapshot) bool {
		return other.key.partition == o.request.Partition
	})
	if !p.replicasWith(o.meta.Partition).WantsSnapshot(o.meta) {
		return errUnwanted
	}

	p.incoming = append(p.incoming, &incomingSnapshot{key: o.key(), meta: o.meta, connection: connection, received: 1})
	return nil
}

// addPart adds a part to the earlier ones. Real snapshots end with checksums, which detect a
// mixture of two snapshots. The simulator has no checksums, so it notices if the protocol's rules
// do not prevent the mixture.
func (in *incomingSnapshot) addPart(o *outgoingSnapshot, number snapshotPart) error {
	if number != in.received {
		return errSnapshotBroken
	}

	from := o.image.clone(nil)
	switch number {
	case partFirstValues:
		if from.applied != in.meta.Applied || from.lineage != in.meta.Lineage {
			return errSnapshotBroken
		}
		in.image = from.clone(nil)
		in.image.values = nil
		in.image.requests = nil
		in.image.idempotency = nil
	case partOtherValues:
		in.image.requests = from.requests
		in.image.idempotency = from.idempotency
	case partBegin, partEnd: // these parts carry no state
	}

	for i := range from.values {
		if v := &from.values[i]; v.part() == number {
			in.image.values = append(in.image.values, *v)
		}
	}
	in.received++
	return nil
}

// resumeSnapshot returns how many parts of a snapshot have arrived. From now on they come
// over another connection.
func (p *process) resumeSnapshot(s snapshotKey, meta replica.SnapshotMeta, connection uint64) (snapshotPart, error) {
	in := p.findIncoming(s)
	switch {
	case in == nil || in.meta != meta:
		return 0, errUnknownSnapshot
	case !p.replicasWith(in.meta.Partition).WantsSnapshot(in.meta):
		p.dropIncoming(in)
		return 0, errUnwanted
	}
	in.connection = connection
	return in.received, nil
}

func (p *process) findIncoming(s snapshotKey) *incomingSnapshot {
	for _, in := range p.incoming {
		if in.key == s {
			return in
		}
	}
	return nil
}

func (p *process) dropIncoming(in *incomingSnapshot) {
	p.incoming = slices.DeleteFunc(p.incoming, func(other *incomingSnapshot) bool { return other == in })
}

// installSnapshot replaces the copy on disk, synced, and then gives the state to the
// replica. A crash between the two leaves the new copy.
func (p *process) installSnapshot(meta replica.SnapshotMeta, image *replicaState) {
	w := p.n.w
	if !p.replicasWith(meta.Partition).StartSnapshotInstall(meta) {
		w.fail(violation.Internal, "%s wants a snapshot of %s, but does not start to install it", p.n.id, meta.Partition)
	}
	w.truth[meta.Partition].checkSnapshot(p, image)
	p.replaceDiskCopy(meta, image)

	w.coverage[snapshotsInstalled]++
	w.logf("%s installs a snapshot of %s at sequence %d epoch %d",
		p.n.id, meta.Partition, meta.Applied.Sequence, meta.Applied.Epoch)
	w.truth[meta.Partition].checkCopies("after the installation of a snapshot")

	p.states[meta.Partition] = nil // the old state must not be flushed any more
	delay := w.between(0, 5*time.Millisecond)
	if w.chance(slowInstallChance) {
		delay = w.between(0, 3*time.Second)
	}
	p.later(delay, func() {
		state := image.clone(p)
		meta.LoggedAt = state.logged
		p.states[meta.Partition] = state
		p.group(meta.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) {
			g.FinishSnapshotInstall(now, meta, state)
		})
		p.checkUnfinished(state)
	})
}

// replaceDiskCopy makes a snapshot the partition's file, which also ends any corruption of the old one.
func (p *process) replaceDiskCopy(meta replica.SnapshotMeta, image *replicaState) {
	p.n.disk.discardEntries(meta.Partition)
	p.rememberCorruption(meta.Partition)

	c := &p.n.disk.copies[meta.Partition]
	if !c.exists || c.lineage != meta.Lineage {
		*c = diskCopy{exists: true, lineage: meta.Lineage}
	}
	p.n.disk.neutralizeRecords(meta.Partition, meta.Lineage)
	c.file = image
	c.log = nil
	c.mark = partition.Unmarked // the record that discards a corrupt copy may have been pending
	c.hashCorruption = intactHash
	c.unreadable = false
	c.isForeign = false
	c.matched = min(c.matched, meta.Applied.Sequence)
}
