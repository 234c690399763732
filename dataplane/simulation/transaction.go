package simulation

import (
	"math"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// The shape of random transactions.
const (
	meanSpanningKeys = 3   // about this many keys are drawn from all partitions
	readOnlyChance   = 0.3 // applied to a whole transaction across partitions, and to each branch
	skippedKeyChance = 0.4 // a branch leaves out one of the transaction's keys
	watchChance      = 0.3 // a read that misses its key is followed by a transaction that checks the absence
)

// drawTransaction makes the call a random transaction on any keys, or on those of its key's partition.
func (c *call) drawTransaction(maySpan bool) {
	w := c.w
	var keys []*key
	for i := range w.keys {
		k := &w.keys[i]
		included := k.partition == c.key.partition
		if maySpan {
			included = k == c.key || w.pick(len(w.keys)) < meanSpanningKeys
		}
		if included {
			keys = append(keys, k)
		}
	}

	t := &transaction.Transaction{}
	for range w.pick(3) {
		t.Checks = append(t.Checks, w.drawCheck(keys[w.pick(len(keys))]))
	}
	isReadOnly := maySpan && w.chance(readOnlyChance)
	t.Then = c.drawBranch(keys, isReadOnly || w.chance(readOnlyChance))
	t.Else = c.drawBranch(keys, isReadOnly || w.chance(readOnlyChance))
	t.ReturnCurrent = !transaction.Writes(t.Else) && w.chance(0.5)
	c.useTransaction(t)
}

// maybeWatch acts as the WATCH of a Redis client: a while after a read has missed a key, a transaction requires that the
// key has stayed absent. Because the simulator's checks compare only sequences, the lineage must stay the same.
func (w *world) maybeWatch(k *key, absence entry.Absence) {
	isSupported := w.raft.machine.Map().ClusterVersion >= partition.ClusterVersion5
	if !isSupported || w.mayChangeLineage() || !w.chance(watchChance) {
		return
	}

	w.after(w.drawDuration(2*time.Second), func() {
		if w.healed {
			return
		}
		c := &call{w: w, index: len(w.calls), key: k, timeout: 10 * time.Second}
		c.drawTransaction(w.profile.spanning > 0)
		c.transaction.Checks = []transaction.Check{transaction.AbsentSince(k.name, absence)}
		c.useTransaction(c.transaction)
		w.sendCall(c, w.nodes[w.pick(w.profile.nodes)])
	})
}

func (c *call) useTransaction(t *transaction.Transaction) {
	c.action = replica.Transact
	c.transaction = t
	if home := t.HomeKey(); home != nil {
		c.key = c.w.keyNamed(home)
	}
}

func (w *world) drawCheck(k *key) transaction.Check {
	const conditionCount = 4 // they are numbered from 1
	check := transaction.Check{Key: k.name, Condition: transaction.Condition(1 + w.pick(conditionCount))}
	if w.raft.machine.Map().ClusterVersion >= partition.ClusterVersion6 && w.chance(0.2) {
		check.Condition = [...]transaction.Condition{transaction.AtLeast, transaction.AtMost}[w.pick(2)]
		check.Bound = int64(w.pick(3))
	}

	n := len(k.etags)
	switch check.Condition {
	case transaction.HasETag:
		if n > 0 {
			check.ETag = k.etags[n-1]
		}
	case transaction.HasValue:
		check.Value = []byte(strconv.Itoa(w.pick(3)))
	default: // the other conditions take no operand
	}
	return check
}

// drawBranch draws a branch that is empty, reads, or writes each key at most once. Values are small
// numbers, so that increments and checks of values succeed at times.
func (c *call) drawBranch(keys []*key, reads bool) (branch []transaction.Op) {
	w := c.w
	for _, k := range keys {
		if w.chance(skippedKeyChance) {
			continue
		}

		o := transaction.Op{Action: transaction.Get, Key: k.name}
		if !reads {
			const firstWrite, writeCount = 2, 4 // the actions that write follow Get
			o = transaction.Op{Action: transaction.Action(firstWrite + w.pick(writeCount)), Key: k.name, TTL: c.ttl}
			switch o.Action {
			case transaction.Put:
				o.Value = []byte(strconv.Itoa(w.pick(3)))
				o.KeepTTL = c.keepTTL
			case transaction.Increment:
				o.Delta = [...]int64{1, -1, 0, math.MaxInt64}[w.pick(4)]
				o.KeepTTL = c.keepTTL
			case transaction.Delete:
				if c.index%4 != 0 { // touches and the deletes of single keys often have no effect anyway
					o = transaction.SetAndDelete(k.name)
				}
			default: // the other actions take no operand
			}
		}
		branch = append(branch, o)
	}
	return branch
}

// isRead reports whether the call cannot change anything.
func (c *call) isRead() bool {
	return c.action == replica.Get || (c.transaction != nil && c.transaction.IsReadOnly())
}

// setTransaction stores the call's transaction in an operation, as the node's gateway does.
func (c *call) setTransaction(op *replica.Operation) {
	op.Key = nil
	if err := op.SetBody(c.transaction.Encode()); err != nil {
		c.w.fail(violation.Internal, "%s: decode the transaction: %v", c, err)
	}
}
