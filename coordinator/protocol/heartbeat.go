package protocol

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/pb"
	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// Heartbeat goes from a node to every coordinator, several times a second.
type Heartbeat struct{ Report Report }

// Report is what a heartbeat says about its node.
type Report = liveness.Report

func (m Heartbeat) message() *pb.Message {
	r := &m.Report
	return &pb.Message{Kind: &pb.Message_Heartbeat{Heartbeat: &pb.Heartbeat{
		MapStamp:   pb.FromStamp(partition.Stamp{Version: r.MapVersion, History: r.MapHistory}),
		MapPending: int64(r.MapPending), OldestFsync: int64(r.OldestFsync), OldestUnsynced: int64(r.OldestUnsynced), Leaving: r.Leaving,
		NotServing: pb.Messages(r.NotServing, func(n *liveness.NotServing) *pb.NotServing {
			return &pb.NotServing{Partition: uint32(n.Partition), Epoch: uint64(n.Epoch), Duration: int64(n.For)}
		}),
		Learners: pb.Messages(r.Learners, func(l *liveness.Learner) *pb.Learner {
			return &pb.Learner{
				Partition: uint32(l.Partition), Epoch: uint64(l.Epoch), DurableSequence: l.DurableSequence, CommittedSequence: l.CommittedSequence,
				CopiedBytes: l.CopiedBytes, TotalBytes: l.TotalBytes,
			}
		}),
		CorruptReplicas: pb.Messages(r.CorruptReplicas, func(c *liveness.CorruptReplica) *pb.CorruptReplica {
			return &pb.CorruptReplica{Partition: uint32(c.Partition), Unusable: c.Unusable}
		}),
		UnreachableNodes: pb.FromNodeIDs(r.UnreachableNodes), SlowNodes: pb.FromNodeIDs(r.SlowNodes),
		Load: &pb.Load{HeadroomBytes: r.Load.HeadroomBytes, Operations: r.Load.Operations, StoredBytes: r.Load.StoredBytes, FreeBytes: r.Load.FreeBytes, DiskFull: r.Load.DiskFull},
	}}}
}

func decodeReport(d *pb.Decoder, m *pb.Heartbeat) Report {
	stamp, load := d.Stamp(m.GetMapStamp()), m.GetLoad()
	return Report{
		MapVersion: stamp.Version, MapHistory: stamp.History, MapPending: time.Duration(m.GetMapPending()),
		OldestFsync: time.Duration(m.GetOldestFsync()), OldestUnsynced: time.Duration(m.GetOldestUnsynced()), Leaving: m.GetLeaving(),
		NotServing: pb.Values(m.GetNotServing(), func(n *pb.NotServing) liveness.NotServing {
			return liveness.NotServing{Partition: partition.ID(n.GetPartition()), Epoch: partition.Epoch(n.GetEpoch()), For: time.Duration(n.GetDuration())}
		}),
		Learners: pb.Values(m.GetLearners(), func(l *pb.Learner) liveness.Learner {
			return liveness.Learner{
				Partition: partition.ID(l.GetPartition()), Epoch: partition.Epoch(l.GetEpoch()), DurableSequence: l.GetDurableSequence(), CommittedSequence: l.GetCommittedSequence(),
				CopiedBytes: l.GetCopiedBytes(), TotalBytes: l.GetTotalBytes(),
			}
		}),
		CorruptReplicas: pb.Values(m.GetCorruptReplicas(), func(c *pb.CorruptReplica) liveness.CorruptReplica {
			return liveness.CorruptReplica{Partition: partition.ID(c.GetPartition()), Unusable: c.GetUnusable()}
		}),
		UnreachableNodes: d.NodeIDs(m.GetUnreachableNodes()), SlowNodes: d.NodeIDs(m.GetSlowNodes()),
		Load: liveness.Load{HeadroomBytes: load.GetHeadroomBytes(), Operations: load.GetOperations(), StoredBytes: load.GetStoredBytes(), FreeBytes: load.GetFreeBytes(), DiskFull: load.GetDiskFull()},
	}
}
