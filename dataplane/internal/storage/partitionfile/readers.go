package partitionfile

import (
	"sync/atomic"
	"time"
)

// maxReaderWait is how long one flush waits for readers, over all its steps.
const maxReaderWait = 250 * time.Millisecond

// openReaders counts the read transactions of a file. While one is open, each step of a flush needs new pages, and
// the file never gives them back. So a step waits for the readers of earlier states. Without the wait, files on a busy
// machine were a fifth larger. Only the size of the file depends on these counts.
type openReaders struct {
	counts [8]atomic.Int32 // the index is the transaction ID, modulo the length
	ended  chan struct{}   // the channel has a token after a count has fallen to 0
}

func (r *openReaders) add(txID int) { r.counts[uint(txID)%uint(len(r.counts))].Add(1) }

func (r *openReaders) remove(txID int) {
	if r.counts[uint(txID)%uint(len(r.counts))].Add(-1) > 0 {
		return
	}
	select {
	case r.ended <- struct{}{}:
	default: // the channel has a token already
	}
}

// awaitEarlier waits until all readers have the transaction txID, for at most limit. It returns the rest of limit.
func (r *openReaders) awaitEarlier(txID int, limit time.Duration) time.Duration {
	deadline := time.Now().Add(limit)
	for i := range r.counts {
		for i != txID%len(r.counts) && r.counts[i].Load() > 0 {
			select {
			case <-r.ended:
			case <-time.After(time.Until(deadline)):
				return 0
			}
		}
	}
	return time.Until(deadline)
}
