package simulation

import (
	"bytes"
	"fmt"
	"math"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// The shape of random transactions.
const (
	meanSpanningKeys = 3   // about this many keys are drawn from all partitions
	readOnlyChance   = 0.3 // applied to a whole transaction across partitions, and to each branch
	skippedKeyChance = 0.4 // a branch leaves out one of the transaction's keys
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

func (c *call) useTransaction(t *transaction.Transaction) {
	c.action = replica.Transact
	c.transaction = t
	if home := t.HomeKey(); home != nil {
		c.key = c.w.keyNamed(home)
	}
}

func (w *world) drawCheck(k *key) transaction.Check {
	check := transaction.Check{Key: k.name, Condition: transaction.Condition(1 + w.pick(4))}
	n := len(k.etags)
	switch check.Condition {
	case transaction.HasETag:
		if n > 0 {
			check.ETag = k.etags[n-1]
		}
	case transaction.HasValue:
		check.Value = []byte(strconv.Itoa(w.pick(3)))
	default:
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
			o = transaction.Op{Action: transaction.Action(2 + w.pick(4)), Key: k.name, TTL: c.ttl}
			switch o.Action {
			case transaction.Put:
				o.Value = []byte(strconv.Itoa(w.pick(3)))
				o.KeepTTL = c.keepTTL
			case transaction.Increment:
				o.Delta = [...]int64{1, -1, 0, math.MaxInt64}[w.pick(4)]
				o.KeepTTL = c.keepTTL
			default:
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
	op.Value = c.transaction.Encode()
	var err error
	if op.Transaction, err = transaction.Decode(op.Value); err != nil {
		c.w.fail("%s: decode the transaction: %v", c, err)
	}
}

// checkTransaction checks a transaction within one partition, even while the reference store is void.
// If the transaction was logged, evaluating it against the committed state before its entry must yield the same
// result and exactly the entry's writes. Otherwise the result must match the committed state at some moment
// since the call began.
func (t *groundTruth) checkTransaction(c *call, a *replica.Response) {
	w := t.w
	if t.recoveredAt != never {
		return // an unsafe recovery discarded some of the history
	}

	encoded := a.Value
	if a.Outcome == replica.Done {
		encoded = []byte(a.Result.Details)
	}
	got, err := transaction.DecodeResult(encoded)
	if err != nil {
		w.fail("%s: decode the result: %v", c, err)
		return
	}

	if a.Outcome == replica.Done {
		w.coverage[transactionsApplied]++
		want, writes := t.contentsAt(a.Result.Sequence - 1).evaluate(c.transaction)
		if !sameResult(got, want) {
			w.fail("%s has result %+v at sequence %d, want %+v", c, got, a.Result.Sequence, want)
		}
		t.checkWrites(c, t.log[a.Result.Sequence-1], writes)
		for key := range c.transaction.Keys {
			t.sawKey(key, a.Result.Sequence)
		}
		return
	}

	w.coverage[transactionsDecided]++
	for at := c.partitionSequence; at <= uint64(len(t.log)); at++ {
		want, writes := t.contentsAt(at).evaluate(c.transaction)
		if len(writes) > 0 || !sameResult(got, want) {
			continue
		}
		for key := range c.transaction.Keys {
			t.sawKey(key, at)
		}
		return
	}
	w.fail("%s has result %+v, which no committed state between sequences %d and %d gives",
		c, got, c.partitionSequence, len(t.log))
}

// sawKey notes that a client has seen a key as it was at a sequence.
func (t *groundTruth) sawKey(name []byte, at uint64) {
	k := t.key(name)
	if versions := k.versionsUpTo(at); len(versions) > 0 {
		newest := versions[len(versions)-1].sequence
		k.lastSeen = max(k.lastSeen, newest)
		t.lastSeen = max(t.lastSeen, newest)
	}
}

// checkWrites checks that an entry changes the keys of a transaction as expected, and no others.
func (t *groundTruth) checkWrites(c *call, e *entry.Entry, want []keyVersion) {
	for i := range want {
		if i >= e.WriteCount() {
			break
		}
		w := e.Write(i)
		sameKind := (w.Kind == entry.Put) == want[i].present
		if !sameKind || !bytes.Equal(w.Value, want[i].value) || !bytes.Equal(w.Key, want[i].put.Key) {
			t.w.fail("%s writes %s %q to %q at sequence %d, want %q (present: %v) in %q",
				c, entryNames[w.Kind], w.Value, w.Key, e.Sequence, want[i].value, want[i].present, want[i].put.Key)
		}
	}

	if e.WriteCount() != len(want) {
		t.w.fail("%s has %d writes at sequence %d, want %d", c, e.WriteCount(), e.Sequence, len(want))
	}
}

// contents returns the version of each key in some state. The zero version has no value.
type contents func(name []byte) keyVersion

// contentsAt returns the committed state after a sequence.
func (t *groundTruth) contentsAt(sequence uint64) contents {
	return func(name []byte) keyVersion { return t.versionAt(name, sequence) }
}

// evaluate returns the result of a transaction, and the writes
// of its branch. The function is independent of the product's code.
func (versionOf contents) evaluate(tx *transaction.Transaction) (*transaction.Result, []keyVersion) {
	result := &transaction.Result{FailedCheck: -1}

	// The first check that fails selects the Else branch.
	branch := tx.Then
	for i := range tx.Checks {
		c := &tx.Checks[i]
		now := versionOf(c.Key)
		var holds bool
		switch c.Condition {
		case transaction.Absent:
			holds = !now.present
		case transaction.Exists:
			holds = now.present
		case transaction.HasETag:
			holds = now.present && now.sequence == c.ETag.Sequence
		case transaction.HasValue:
			holds = now.present && bytes.Equal(now.value, c.Value)
		}
		if !holds {
			result.FailedCheck = i
			branch = tx.Else
			if tx.ReturnCurrent && now.present {
				result.Current = &transaction.Value{Sequence: now.sequence, Data: now.value}
			}
			break
		}
	}

	// A branch uses each key at most once, so every operation sees the state from before the transaction.
	var writes []keyVersion
	for i := range branch {
		o := &branch[i]
		now := versionOf(o.Key)
		r := transaction.OperationResult{Existed: now.present}
		next := keyVersion{put: &entry.Entry{Key: o.Key}}
		switch o.Action {
		case transaction.Get:
			if now.present {
				r.Value = &transaction.Value{Sequence: now.sequence, Data: now.value}
			}
		case transaction.Put:
			next.present = true
			next.value = o.Value
		case transaction.Touch:
			next.present = now.present
			next.value = now.value
		case transaction.Increment:
			text := "0"
			if now.present {
				text = string(now.value)
			}
			old, err := strconv.ParseInt(text, 10, 64)
			if err != nil {
				return rejected(result, transaction.NotAnInteger, i), nil
			}
			sum := old + o.Delta
			if overflows := (sum > old) != (o.Delta > 0); overflows {
				return rejected(result, transaction.Overflow, i), nil
			}
			r.Sum = sum
			next.present = true
			next.value = []byte(strconv.FormatInt(sum, 10))
		case transaction.Delete:
		}

		result.Operations = append(result.Operations, r)
		if o.Writes() {
			writes = append(writes, next)
		}
	}
	return result, writes
}

// rejected returns the result of a transaction that is rejected because of the operation at an index.
func rejected(partial *transaction.Result, why transaction.Rejection, index int) *transaction.Result {
	return &transaction.Result{FailedCheck: partial.FailedCheck, Rejection: why, Rejected: index}
}

// versionAt returns the version of a key after a sequence. The zero version has no value.
func (t *groundTruth) versionAt(name []byte, at uint64) keyVersion {
	if versions := t.key(name).versionsUpTo(at); len(versions) > 0 {
		return versions[len(versions)-1]
	}
	return keyVersion{}
}

func sameResult(a, b *transaction.Result) bool {
	sameChecks := a.FailedCheck == b.FailedCheck && sameValue(a.Current, b.Current)
	sameRejection := a.Rejection == b.Rejection && a.Rejected == b.Rejected
	if !sameChecks || !sameRejection || len(a.Operations) != len(b.Operations) {
		return false
	}

	for i := range a.Operations {
		x, y := &a.Operations[i], &b.Operations[i]
		if x.Existed != y.Existed || x.Sum != y.Sum || !sameValue(x.Value, y.Value) {
			return false
		}
	}
	return true
}

func sameValue(a, b *transaction.Value) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Sequence == b.Sequence && bytes.Equal(a.Data, b.Data)
}

// transactionSpans returns the writes of committed transactions to a key, as calls of their own.
func (w *world) transactionSpans(k *key) (out []*span) {
	t := w.truth[k.partition]
	if t.recoveredAt != never {
		return nil
	}

	for _, e := range t.log {
		c := w.callOf(e)
		if c == nil || c.transaction == nil {
			continue
		}
		for i := range e.WriteCount() {
			write := e.Write(i)
			if !bytes.Equal(write.Key, k.name) {
				continue
			}

			action := replica.Put
			end := int64(math.MaxInt64)
			if write.Kind == entry.Delete {
				action = replica.Delete
			}
			if c.outcome == callApplied && c.sequence == e.Sequence && e.Kind != entry.Finish {
				end = int64(c.returnedAt) << tieBits
			}
			out = append(out, &span{
				call: &call{
					w:          w,
					index:      c.index,
					key:        k,
					action:     action,
					outcome:    callApplied,
					sequence:   e.Sequence,
					existed:    write.Existed,
					startedAt:  c.startedAt,
					returnedAt: c.returnedAt,
				},
				start: int64(c.startedAt) << tieBits, end: end,
			})
		}
	}
	return out
}

func describeTransaction(t *transaction.Transaction) string {
	if t == nil {
		return ""
	}

	s := ""
	for i := range t.Checks {
		s += fmt.Sprintf(" check %s %d", t.Checks[i].Key, t.Checks[i].Condition)
	}
	for i, branch := range [2][]transaction.Op{t.Then, t.Else} {
		s += [...]string{" then", " else"}[i]
		for j := range branch {
			s += fmt.Sprintf(" %d(%s %q %+d)", branch[j].Action, branch[j].Key, branch[j].Value, branch[j].Delta)
		}
	}
	return s
}
