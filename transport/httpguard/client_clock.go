package httpguard

import (
	"sync"
	"time"
)

// slowdown is how many times more slowly a ClientClock runs during a wait. If the clock stood still, a client that
// trickles bytes, and therefore always waits for a turn, could hold memory for as long as the congestion lasts.
const slowdown = 20

// ClientClock measures the time for which a client is responsible. It nearly stops while the server makes the client's
// connection wait for a CPU, which can take seconds during a burst, and would otherwise look like a slow client.
// ClientClock is safe for concurrent use.
type ClientClock struct {
	mu           sync.Mutex
	waits        int           // a read and a write may wait at the same time
	waitingSince time.Time     // when waits last rose from 0
	waited       time.Duration // the time spent waiting, without the wait in progress
}

// Now returns the clock's time, which may be compared only with other times of the same clock. A nil clock returns the
// real time.
func (c *ClientClock) Now() time.Time {
	if c == nil {
		return time.Now()
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	waited := c.waited
	if c.waits > 0 {
		waited += now.Sub(c.waitingSince)
	}
	lag := waited - waited/slowdown
	return now.Add(-lag)
}

// BeginCPUWait slows the clock down until the matching call of EndCPUWait. Waits may overlap.
func (c *ClientClock) BeginCPUWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waits == 0 {
		c.waitingSince = time.Now()
	}
	c.waits++
}

// EndCPUWait ends a wait that BeginCPUWait has begun.
func (c *ClientClock) EndCPUWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits--
	if c.waits == 0 {
		c.waited += time.Since(c.waitingSince)
	}
}
