package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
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
func (t *groundTruth) checkReplicaCount(by *process, a *replica.Response) {
	if a.Result.Sequence == 0 || a.Outcome != replica.Done {
		if a.Replicas != 0 {
			t.w.fail("%s counts %d replicas of %s in a response without an entry", by.n.id, a.Replicas, t.id)
		}
		return
	}
	if t.recoveredAt != never && a.Lineage != t.lineage {
		return // the copies may have entries that an unsafe recovery has lost
	}

	have := 0
	for node, copies := range t.acknowledged {
		if node != by.n.id && t.anyHas(copies, a.Result.Sequence) {
			have++
		}
	}
	if a.Replicas > have {
		t.w.fail("%s says that %d other replicas have sequence %d of %s, but %d had it on disk",
			by.n.id, a.Replicas, a.Result.Sequence, t.id, have)
	}
}

// anyHas reports whether one of the copies contains the committed log up to a sequence.
func (t *groundTruth) anyHas(copies []acknowledgedCopy, sequence uint64) bool {
	for i := range slices.Backward(copies) {
		if copies[i].matchCommitted(t) >= sequence {
			return true
		}
	}
	return false
}

// checkExisted checks the Existed flag of a committed write, which storage relies on to count keys.
func (t *groundTruth) checkExisted(k *keyHistory, write *entry.Entry) {
	if had := len(k.versions) > 0 && k.versions[len(k.versions)-1].present; write.Existed != had {
		t.w.fail("%s of %s says that its key had a value: %t, want %t", describeEntry(write), t.id, write.Existed, had)
	}
}
