package replica

import (
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// A new lineage may use the sequences of lost entries again.
func TestAbsenceOfOtherLineageProvesNothing(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	own := c.ask(c.operation("get", Get, "k", ""), NotFound).Absence
	other := own
	other.Lineage++

	if !own.Overlaps(own) {
		t.Errorf("%+v does not overlap itself", own)
	}
	if own.Overlaps(other) {
		t.Errorf("%+v overlaps %+v", own, other)
	}

	checks := []transaction.Check{transaction.AbsentSince([]byte("k"), own), transaction.AbsentSince([]byte("k"), other)}
	const isLogged = false
	if got := c.transact("check", isLogged, transaction.Transaction{Checks: checks}).FailedCheck; got != 1 {
		t.Errorf("check %d has failed, want the one with the other lineage", got)
	}
}

func TestDeleteOfAbsentKeyKeepsItsVersion(t *testing.T) { // R3
	t.Parallel()
	key := []byte("k")
	deleted := transaction.Op{Action: transaction.Delete, Key: key}
	touched := transaction.Op{Action: transaction.Touch, Key: key}
	for _, test := range []struct {
		name     string
		version  partition.ClusterVersion
		op       transaction.Op
		wantKept bool
	}{
		{"delete", partition.ClusterVersion5, deleted, true},
		{"touch", partition.ClusterVersion5, touched, true},
		{"set and delete", partition.ClusterVersion5, transaction.SetAndDelete(key), false},
		{"cluster version 4 has no mark", partition.ClusterVersion4, deleted, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newServingCluster(t)
			c.editMap(func(m *partition.Map) { m.ClusterVersion = test.version })
			before := c.ask(c.operation("before", Get, "k", ""), NotFound).Absence

			const isLogged = true
			c.transact("write", isLogged, transaction.Transaction{Then: []transaction.Op{test.op}})

			after := c.ask(c.operation("after", Get, "k", ""), NotFound).Absence
			if got := before.Overlaps(after); got != test.wantKept {
				t.Errorf("%+v overlaps %+v: got %t, want %t", before, after, got, test.wantKept)
			}
			check := transaction.Transaction{Checks: []transaction.Check{transaction.AbsentSince(key, before)}}
			if got := c.transact("check", !isLogged, check).FailedCheck == transaction.NoFailedCheck; got != test.wantKept {
				t.Errorf("the check holds: got %t, want %t", got, test.wantKept)
			}
		})
	}
}

// Such a delete is logged only to remember its result.
func TestIdempotentDeleteOfAbsentKeyKeepsItsVersion(t *testing.T) { // R3
	t.Parallel()
	c := newServingCluster(t)
	c.editMap(func(m *partition.Map) { m.ClusterVersion = partition.ClusterVersion5 })
	before := c.ask(c.operation("before", Get, "k", ""), NotFound).Absence

	op := c.operation("delete", Delete, "k", "")
	op.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{1}}
	c.ask(op, Done)

	if after := c.ask(c.operation("after", Get, "k", ""), NotFound).Absence; !before.Overlaps(after) {
		t.Errorf("%+v does not overlap %+v", before, after)
	}
}

func TestBusyKeysRarelyChangeOtherAbsences(t *testing.T) {
	t.Parallel()
	const busyKeys, otherKeys = 4, 100_000
	var table DeleteTable
	for i := range busyKeys {
		table.note([]*entry.Entry{{Position: entry.Position{Sequence: 1}, Kind: entry.Delete, Key: fmt.Append(nil, "lock", i)}})
	}

	changed := 0
	for i := range otherKeys {
		if table.last(fmt.Append(nil, "key", i)) != noSequence {
			changed++
		}
	}
	if want := otherKeys / 1000; changed > want {
		t.Errorf("%d of %d keys look deleted, want at most %d", changed, otherKeys, want)
	}
}
