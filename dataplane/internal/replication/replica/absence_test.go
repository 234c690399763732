package replica

import (
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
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
