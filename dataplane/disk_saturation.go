package dataplane

import (
	"math"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// saturationWindow is the time constant of diskSaturation, chosen so that a burst of a few seconds is not reported.
const saturationWindow = 10 * time.Second

// diskSaturation averages how often requests queue for the disk. Each heartbeat adds a sample, so an idle node needs
// no further timer. It is safe for concurrent use.
type diskSaturation struct {
	mu      sync.Mutex
	at      replica.Time // the time of the last sample
	average status.DiskSaturation
}

// sampleDisk records whether the disk limits reads and writes now.
func (n *DataNode) sampleDisk(now replica.Time) {
	n.saturation.add(now, n.cold.IsSaturated(), n.storage.SlowsWrites())
}

// add includes a sample in the exponential moving averages, weighted by the time since the previous sample.
func (s *diskSaturation) add(now replica.Time, readsWait, writesWait bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	elapsed := min(max(now.Sub(s.at), 0), time.Second) // one sample says nothing about a long gap
	weight := 1 - math.Exp(-elapsed.Seconds()/saturationWindow.Seconds())
	s.at = now

	s.average.Reads *= 1 - weight
	s.average.Writes *= 1 - weight
	if readsWait {
		s.average.Reads += weight
	}
	if writesWait {
		s.average.Writes += weight
	}
}

// get returns the averages as fractions, rounded to two decimal places.
func (s *diskSaturation) get() status.DiskSaturation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return status.DiskSaturation{
		Reads:  math.Round(100*s.average.Reads) / 100,
		Writes: math.Round(100*s.average.Writes) / 100,
	}
}
