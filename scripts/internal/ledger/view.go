package ledger

import (
	"fmt"
	"strings"
	"time"
)

// A Follower checks the states that one mirror shows, in their order. The mirror has all keys of the ledger, or the
// accounts of one group.
type Follower struct {
	Ledger    *Ledger
	IsGroup   bool
	Began     time.Time // when the mirror was requested
	MayBeTorn bool      // the cluster does not promise whole transactions

	previous State
}

// Check checks the next state. It must contain whole transfers, among them all that an earlier state contained, and
// all that were acknowledged before the mirror began.
func (f *Follower) Check(state State) error {
	for key, before := range f.previous {
		isReceipt := strings.HasPrefix(key, f.Ledger.Scope+Prefix+"receipts-")
		if isReceipt && state[key] < before {
			return fmt.Errorf("%s has gone back from %d to %d", key, before, state[key])
		}
	}
	f.previous = state

	switch {
	case f.MayBeTorn:
		return nil
	case f.IsGroup:
		return checkSum(state)
	}
	return f.Ledger.audit(state, f.Began, time.Now())
}
