package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/snapshot"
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
		Primaries: n.executors, Source: n.storage, Links: n.links, Counter: n.metrics,
		Compressor: s.compressor, Throttle: s.throttle, Logger: n.cfg.Logger,
	})
	s.receiver = snapshot.NewReceiver(snapshot.ReceiverConfig{
		Partitions: len(n.published), Learners: n.executors, Destination: n.storage, Counter: n.metrics, Compressor: s.compressor,
	})
	return nil
}
