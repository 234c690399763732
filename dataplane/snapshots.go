package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/executor"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/snapshot"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// snapshots has the parts that copy partitions between nodes.
type snapshots struct {
	sender     *snapshot.Sender
	receiver   *snapshot.Receiver
	throttle   *snapshot.Throttle
	compressor *snapshot.Compressor
}

func (n *DataNode) createSnapshots() (err error) {
	s := &n.snapshots
	if s.compressor, err = snapshot.NewCompressor(); err != nil {
		return err
	}
	s.throttle = snapshot.NewThrottle()
	s.sender = snapshot.NewSender(n.fence.ctx, snapshot.SenderConfig{
		Start:    func(r replica.SnapshotRequest) bool { return n.executors.Of(r.Partition).StartSnapshotSend(r) },
		IsActive: func(r replica.SnapshotRequest) bool { return n.executors.Of(r.Partition).IsSnapshotSendActive(r) },
		Open:     n.storage.Snapshot,
		Link:     func(to partition.NodeID) transport.Link { return n.links.Get(to, peer.Bulk) },
		Finish:   func(r replica.SnapshotRequest, err error) { n.executors.Of(r.Partition).FinishSnapshotSend(r, err) },
		Count:    func(outcome string) { n.metrics.Snapshots.WithLabelValues("out", outcome).Inc() },

		Compressor: s.compressor, Throttle: s.throttle, Logger: n.cfg.Logger,
	})
	of := func(m replica.SnapshotMeta) *executor.Executor { return n.executors.Of(m.Partition) }
	s.receiver = snapshot.NewReceiver(snapshot.ReceiverConfig{
		Partitions: len(n.published), Compressor: s.compressor, Create: n.receiveSnapshot,
		IsWanted:     func(m replica.SnapshotMeta, done func(bool)) { of(m).WantsSnapshot(m, done) },
		StartInstall: func(m replica.SnapshotMeta, done func(bool)) { of(m).StartSnapshotInstall(m, done) },
		FinishInstall: func(m replica.SnapshotMeta, state *storage.Partition, done func()) {
			of(m).FinishSnapshotInstall(m, state, done)
		},
		AbortInstall: func(m replica.SnapshotMeta) { of(m).AbortSnapshotInstall(m) },
		Count:        func(outcome string) { n.metrics.Snapshots.WithLabelValues("in", outcome).Inc() },
	})
	return nil
}

// receiveSnapshot creates the files for a snapshot, unless the disk is nearly full.
func (n *DataNode) receiveSnapshot(id partition.ID, lineage uint32, applied entry.Position) (*storage.Receiver, error) {
	if n.storage.DiskFull() {
		return nil, snapshot.ErrDiskFull
	}
	return n.storage.Receive(id, lineage, applied)
}
