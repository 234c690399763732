package partitionfile

import (
	"sync/atomic"
	"time"
)

// maxReaderWait is how long one flush waits for readers, over all its steps.
const maxReaderWait = 250 * time.Millisecond

// openReaders counts the read transactions of a file. While one is open, each step of a flush needs new pages, and
// the file never gives them back. Each step therefore waits for the readers of earlier states. Without that wait, files
// on a busy machine were a fifth larger. The counts affect only the size of the file, never correctness.
type openReaders struct {
	counts [8]atomic.Int32 // the index is the transaction ID, modulo the length
	ended  chan struct{}   // ended signals that a count has fallen to 0
}

func (r *openReaders) slot(txID int) int { return int(uint(txID) % uint(len(r.counts))) }

func (r *openReaders) add(txID int) { r.counts[r.slot(txID)].Add(1) }

func (r *openReaders) remove(txID int) {
	if remaining := r.counts[r.slot(txID)].Add(-1); remaining > 0 {
		return
	}
	select {
	case r.ended <- struct{}{}:
	default: // a signal is already pending
	}
}

// awaitEarlier waits up to limit for the readers of transactions before txID to finish. It returns the unused time.
func (r *openReaders) awaitEarlier(txID int, limit time.Duration) time.Duration {
	deadline := time.Now().Add(limit)
	for i := range r.counts {
		if i == r.slot(txID) {
			continue // readers of the newest state hold no freed page
		}
		for r.counts[i].Load() > 0 {
			select {
			case <-r.ended:
			case <-time.After(time.Until(deadline)):
				return 0
			}
		}
	}
	return time.Until(deadline)
}
