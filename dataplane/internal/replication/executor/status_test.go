package executor

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestStatusHasLocksOfPrimaries(t *testing.T) {
	t.Parallel()
	for role, want := range map[replica.Role]int{replica.Secondary: 0, replica.Committing: 1, replica.Serving: 1} {
		var s Status
		s.add(&replica.Status{Role: role, Transactions: replica.TransactionStatus{Locks: 1}})
		if got := len(s.Transactions); got != want {
			t.Errorf("role %v: got %d partitions with locks, want %d", role, got, want)
		}
	}
}
