package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// acknowledgedCopy is the state of a copy on disk when a process sent its last acknowledgement of an epoch.
// The disk may be lost or the copy deleted before a primary counts the acknowledgement.
type acknowledgedCopy struct {
	diskCopy
	by    *process
	epoch partition.Epoch
}

// recordAck records the contents of the disk at the moment when its process sends an acknowledgement.
func (t *groundTruth) recordAck(p *process, epoch partition.Epoch) {
	copies := t.acknowledged[p.n.id]
	if last := len(copies) - 1; last >= 0 && copies[last].by == p && copies[last].epoch == epoch {
		copies = copies[:last]
	}
	t.acknowledged[p.n.id] = append(copies, acknowledgedCopy{p.n.disk.copies[t.id], p, epoch})
}

// checkReplicaCount checks that a response does not overstate how many other nodes stored its entry (rule W6).
func (t *groundTruth) checkReplicaCount(by *process, resp *replica.Response) {
	if resp.Result.Sequence == 0 || resp.Outcome != replica.Done {
		if resp.Replicas != 0 {
			t.w.fail(violation.ReplicaCount, "%s counts %d replicas of %s in a response without an entry", by.n.id, resp.Replicas, t.id)
		}
		return
	}
	if t.wasUnsafelyRecovered() && resp.Lineage != t.lineage {
		return // the copies may have entries that an unsafe recovery has lost
	}

	storedBy := 0
	for node, copies := range t.acknowledged {
		if node != by.n.id && t.anyContains(copies, resp.Result.Sequence) {
			storedBy++
		}
	}
	if resp.Replicas > storedBy {
		t.w.fail(violation.ReplicaCount, "%s says that %d other replicas have sequence %d of %s, but %d had it on disk",
			by.n.id, resp.Replicas, resp.Result.Sequence, t.id, storedBy)
	}
}

// anyContains reports whether one of the copies contains the committed log up to a sequence.
func (t *groundTruth) anyContains(copies []acknowledgedCopy, sequence uint64) bool {
	for i := range slices.Backward(copies) {
		if copies[i].matchCommitted(t) >= sequence {
			return true
		}
	}
	return false
}

// checkExisted checks the Existed flag of a committed write, which storage relies on to count keys.
func (t *groundTruth) checkExisted(k *keyHistory, write *entry.Entry) {
	want := len(k.versions) > 0 && k.versions[len(k.versions)-1].present
	if write.Existed != want {
		t.w.fail(violation.WrongResult, "%s of %s says that its key had a value: %t, want %t", describeEntry(write), t.id, write.Existed, want)
	}
}
