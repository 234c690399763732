package transport

import (
	"fmt"
	"time"
)

const (
	// timerResolution is the accuracy of the timeouts.
	timerResolution = 2 * time.Millisecond
	// pingResolution is the time between the moments at which connections send their pings.
	pingResolution = 250 * time.Millisecond
)

// watchTimers ends calls that timed out, sends pings, and closes the connection when the peer
// times out.
func (c *conn) watchTimers() {
	timer := time.NewTimer(0) // the first check runs at once, and computes when the next one is due
	defer timer.Stop()

	nextProbe := int64(never)
	if c.options.measuresClock() {
		nextProbe = 0
	}

	for {
		select {
		case <-c.closed:
			return
		case <-timer.C:
		case <-c.wake:
		}

		if now := c.now(); now >= nextProbe {
			c.probeClock()
			nextProbe = c.pingTime(now, c.options.Clock.ProbeInterval())
		}

		expired, next, err := c.checkTimers(c.now())
		for _, done := range expired {
			done(nil, ErrTimeout)
		}
		if err != nil {
			c.fail(err)
			return
		}
		timer.Reset(max(time.Duration(min(next, nextProbe)-c.now()), timerResolution))
	}
}

// pingTime returns the time for a ping that must follow within an interval. Waking a process costs more than sending
// a ping, so the time is rounded down to a moment that all connections share.
func (c *conn) pingTime(since int64, interval time.Duration) int64 {
	latest := c.startedAt.Add(time.Duration(since) + interval)
	return int64(latest.Truncate(min(pingResolution, interval/4)).Sub(c.startedAt))
}

const (
	// minRetirement is how long a connection stays open after another one has replaced it.
	// Senders that have just looked up the old connection may still use that one.
	minRetirement = 200 * time.Millisecond
	// maxRetirement is how long such a connection waits for the replies to its requests.
	maxRetirement = 30 * time.Second
	// retirementCheckInterval is how often such a connection checks whether it can close.
	retirementCheckInterval = minRetirement / 4
)

// retire marks the connection as replaced by another one. It closes once all its requests
// are answered.
func (c *conn) retire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retiredAt = c.now()
	c.nextCheck = 0 // a check is due at once
	signal(c.wake)
}

// closeIfRetired closes a retired connection that is not needed any more. It returns when the
// next check is due. The caller holds mu.
func (c *conn) closeIfRetired(now int64) (next int64) {
	if c.retiredAt == notRetired {
		return never
	}

	hasRequests := c.calls.count > 0 || c.requestBytes.Load() > 0
	isUsed := hasRequests || c.isWriting || c.queuedBytes() > 0
	age := time.Duration(now - c.retiredAt)
	if (age >= minRetirement && !isUsed) || age >= maxRetirement {
		c.beginClose()
	}
	return now + int64(retirementCheckInterval)
}

// checkTimers handles all timeouts that are due and returns the time of the next check. The caller must complete the
// expired calls even after an error, which means that the connection must close.
func (c *conn) checkTimers(now int64) (expired []func([]byte, error), next int64, err error) {
	idle := int64(c.options.IdleTimeout)
	lastRead := c.lastRead.Load()
	lastWrite := c.lastWrite.Load()

	c.mu.Lock()
	defer c.mu.Unlock()
	expired = c.calls.expire(now)
	if err := c.checkReadDeadlines(now); err != nil {
		return expired, 0, err
	}

	nextRetirementCheck := c.closeIfRetired(now)
	next = min(c.calls.earliest, lastRead+idle, nextRetirementCheck)
	nextWriteCheck, err := c.keepAlive(now, lastWrite)
	if err != nil {
		return expired, 0, err
	}

	c.nextCheck = min(next, nextWriteCheck)
	return expired, c.nextCheck, nil
}

// checkReadDeadlines returns an error if the peer is idle, or takes too long to complete a frame or a large message.
func (c *conn) checkReadDeadlines(now int64) error {
	if err := c.checkIdle(now); err != nil {
		return err
	}
	for _, due := range []int64{c.frameDeadline.Load(), c.pieceDeadline.Load()} {
		if due != noDeadline && now >= due {
			return fmt.Errorf("%w: a message is incomplete after %s", ErrIdle, c.options.frameTimeout())
		}
	}
	return nil
}

// keepAlive queues a ping if nothing was written for a while, and fails if a write is stuck. It returns when it must
// be called again. The caller holds mu.
func (c *conn) keepAlive(now, lastWrite int64) (next int64, err error) {
	idle := int64(c.options.IdleTimeout)
	pingInterval := c.options.IdleTimeout / 3 // pings keep the peer from closing a quiet connection as idle
	pingDue := c.pingTime(lastWrite, pingInterval)
	switch {
	case c.isWriting:
		if now-lastWrite >= idle {
			return 0, fmt.Errorf("%w: a write made no progress for %s", ErrIdle, c.options.IdleTimeout)
		}
		return lastWrite + idle, nil
	case now >= pingDue:
		if !c.closing && c.queuedBytes() == 0 { // queued data serves as a ping
			c.enqueue(PriorityNormal, pingFrame, noID, nil)
		}
		return c.pingTime(now, pingInterval), nil
	default:
		return pingDue, nil
	}
}
