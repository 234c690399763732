package request

import (
	"iter"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// popularityHalfLife is the time after which a use counts half.
	popularityHalfLife = time.Second
	// A slot is hot if it is at least hotFactor times as popular as every other slot of its transaction.
	hotFactor = 4
)

// popularity counts the recent transactions of this node for each hash slot. It only guides choices that cannot change
// a result. The type is safe for concurrent use.
type popularity struct {
	mu     sync.Mutex
	period int64 // the counts have decayed up to this multiple of popularityHalfLife
	counts [partition.Slots]uint32
}

// hotKey counts a transaction once for each of its slots. It returns a key in the hot slot, or nil if no slot is hot.
func (p *popularity) hotKey(now replica.Time, keys iter.Seq[[]byte]) (hot []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.decay(int64(time.Duration(now) / popularityHalfLife))

	var highest, second uint32
	var isCounted [partition.Slots / 64]uint64 // a bit for each slot
	slots := 0
	for key := range keys {
		slot := int(partition.SlotOf(key))
		bit := uint64(1) << (slot % 64)
		if isCounted[slot/64]&bit != 0 {
			continue
		}
		isCounted[slot/64] |= bit
		slots++

		p.counts[slot]++
		count := p.counts[slot]
		if count > highest {
			second = highest
			highest = count
			hot = key
		} else if count > second {
			second = count
		}
	}

	if slots < 2 || highest < hotFactor*second {
		return nil
	}
	return hot
}

// decay halves the counts once for each period that has ended. The caller holds mu.
func (p *popularity) decay(period int64) {
	if period <= p.period {
		return
	}
	for i := range p.counts {
		p.counts[i] >>= period - p.period
	}
	p.period = period
}
