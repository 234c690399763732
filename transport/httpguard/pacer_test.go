package httpguard

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Each step of a connection stands for 10 ms of work. Without the pacer, another goroutine waits for a step of each.
func TestBusyConnectionsLeaveRunQueueShort(t *testing.T) { // the test needs the scheduler for itself
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const connections, stepsEach = 200, 20
	p := newPacer()
	var steps atomic.Int64
	var running sync.WaitGroup
	for range connections {
		running.Go(func() {
			for range stepsEach {
				p.pace(time.Duration(steps.Load()) * 10 * time.Millisecond)
				steps.Add(1)
				runtime.Gosched() // the time slice has ended
			}
		})
	}

	longest := int64(0)
	for before := steps.Load(); before < connections*stepsEach; before = steps.Load() {
		runtime.Gosched()
		longest = max(longest, steps.Load()-before)
	}
	running.Wait()
	if longest > connections/4 {
		t.Errorf("a goroutine has waited for %d steps of connections, want far fewer than %d", longest, connections)
	}
}
