package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// A log is unverified if its node has crashed, and the log has not been compared with another one since. If it is
// accepted anyway, it may lack acknowledged writes, whose sequence numbers the partition would then reuse. Accepting a
// log therefore begins a new lineage, in which no earlier ETag matches (rule T5). The switchpoint records where the
// accepted log ended.
//
// The lineage and its switchpoint enter the map together. Without the switchpoint, another copy could not tell whether
// it may join the lineage or must preserve some entries. A log is accepted only in the epoch in which it was reported,
// because a later configuration may have found a better one.

// AcceptLogs lets unverified replicas stop waiting for another log to compare with. Each of them becomes the only
// in-sync replica of a new lineage, and a partition.Switchpoint is added to the map. A log is skipped if its partition
// has changed, and the command fails if all logs are skipped. It requires cluster version 3.
type AcceptLogs struct {
	Logs []AcceptedLog
}

// AcceptedLog is one replica of AcceptLogs.
type AcceptedLog struct {
	Partition partition.ID
	Epoch     partition.Epoch // the epoch in which the replica reported End
	Node      partition.NodeID
	End       partition.LogEnd
}

func (t *txn) acceptLogs(c AcceptLogs) (r Result) {
	if t.old.ClusterVersion < partition.ClusterVersion3 {
		return Result{Err: fmt.Errorf("accept logs: %w: it needs cluster version 3", ErrInvalid)}
	}

	for _, l := range c.Logs {
		err := t.acceptLog(l)
		r.Partitions = append(r.Partitions, PartitionResult{Partition: l.Partition, Err: err})
	}

	allSkipped := len(c.Logs) > 0 && len(t.switchpoints) == 0
	if allSkipped {
		r.Err = r.Partitions[0].Err
	}
	return r
}

func (t *txn) acceptLog(l AcceptedLog) error {
	cur, err := t.unchangedPartition(l.Partition, l.Epoch)
	if err != nil {
		return err
	}
	if !cur.InSync(l.Node) {
		return fmt.Errorf("accept the log of %v on node %q: %w", l.Partition, l.Node, ErrNotInSync)
	}

	s := partition.Switchpoint{Partition: cur.ID, From: cur.Lineage, To: t.deriveLineage(cur), End: l.End}
	recovery := UnsafeRecoverPartition{Partition: cur.ID, Node: l.Node, Lineage: s.To, Epoch: l.Epoch}
	if err := t.unsafeRecoverPartition(recovery); err != nil {
		return err
	}
	t.switchpoints = append(t.switchpoints, s)
	return nil
}

// deriveLineage returns a lineage that is deterministic but as good as a random one, because the history's hash is
// different for every command, even after the coordinators are restored from a backup.
func (t *txn) deriveLineage(c *partition.Configuration) uint32 {
	seed := fmt.Sprintf("%d/%d", t.bookkeeping.History.Hash, c.Lineage)
	return uint32(xxhash.Sum64String(seed))
}

// mergeSwitchpoints returns a new list in the order of partition.Map.Switchpoints.
func mergeSwitchpoints(old, added []partition.Switchpoint) []partition.Switchpoint {
	all := slices.Concat(old, added)
	slices.SortStableFunc(all, func(a, b partition.Switchpoint) int { return cmp.Compare(a.Partition, b.Partition) })
	return all
}

// acceptLogs records one event for each node.
func (rec *eventRecorder) acceptLogs(c AcceptLogs, r Result) {
	const text = "from an unverified log, with new ETags. " +
		"No write is lost, unless this node's disk has lost synced data"

	for i, l := range c.Logs {
		if r.Partitions[i].Err != nil {
			continue
		}
		rec.gather("accepted-log", l.Node, l.Partition, noDuration, func() (one Event, many string) {
			e := Event{
				Kind:     partition.EventRecovery,
				Severity: severityWarning,
				Nodes:    []partition.NodeID{l.Node},
				Text:     rec.withOperator("1 partition continues " + text),
			}
			return e, rec.withOperator("partitions continue " + text)
		})
	}
}
