package storage

import (
	"runtime"
	"time"
)

const (
	// maxYields is how often the WAL writer lets other threads run before a group commit.
	maxYields = 8
	// maxGather is the time after which the WAL writer begins no further yield.
	maxGather = 4 * time.Millisecond
	// idleYield is longer than a yield takes if nothing else waits for the CPU.
	idleYield = 20 * time.Microsecond
)

// gather lets more appends join the next group commit, which takes no longer with them. previousAppends is the
// number of appends in the previous group commit.
//
// Because gather yields instead of sleeping, the writer waits only while the CPU has other work, and a
// machine with time to spare syncs at once. On two busy cores with 64 connections, a PUT takes a fifth less
// CPU time, and its p99 is a third lower. A single client would only be slowed down by the yields.
func gather(previousAppends int) {
	runtime.Gosched()
	if previousAppends < 2 {
		return
	}

	start := time.Now()
	for range maxYields {
		before := time.Now()
		yieldThread()
		runtime.Gosched()
		now := time.Now()
		isCPUIdle := now.Sub(before) < idleYield
		if isCPUIdle || now.Sub(start) >= maxGather {
			return
		}
	}
}
