package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A handover waits for the open writes and pauses new ones, so that no write has an unknown
// outcome.
func TestHandoverWaitsForOpenWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		proceed := make(chan bool)
		done := make(chan error)
		second := make(chan error, 1)
		go func() {
			done <- c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error {
				<-proceed
				return nil
			})
		}()
		synctest.Wait()

		if c.leaderships.prepareHandover(time.Now(), 0) {
			t.Error("ready to hand over while a write is open")
		}

		go func() {
			second <- c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error { return nil })
		}()
		synctest.Wait()
		if len(second) > 0 {
			t.Error("a write started during the handover")
		}
		if len(c.leaderships.wake) > 0 {
			t.Error("a wake-up while the write is open")
		}

		close(proceed)
		if err := <-done; err != nil {
			t.Error(err)
		}
		select {
		case <-c.leaderships.wake:
		default:
			t.Error("no wake-up after the last write")
		}
		if !c.leaderships.prepareHandover(time.Now(), 0) {
			t.Error("not ready to hand over, although no write is open")
		}

		m := mapAtEpoch(6, nil)
		m.Partitions[0].Primary = "n2"
		c.publish(m)
		if err := <-second; err == nil {
			t.Error("the write succeeded after the handover, want an error")
		}
	})
}

// A write that hangs, or coordinators that do not respond, pause new writes only briefly and
// once in an epoch.
func TestHandoverPauseIsLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		write(t, c)

		began := time.Now()
		if !c.leaderships.prepareHandover(began, 0) {
			t.Error("not ready to hand over, although no write is open")
		}
		write(t, c)
		if waited := time.Since(began); waited != maxHandoverPause {
			t.Errorf("the write waited %v, want %v", waited, maxHandoverPause)
		}

		proceed := make(chan bool)
		done := make(chan error)
		go func() {
			done <- c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error {
				<-proceed
				return nil
			})
		}()
		synctest.Wait()
		if !c.leaderships.prepareHandover(time.Now(), 0) {
			t.Error("not ready to hand over after the pause")
		}

		write(t, c)
		if waited := time.Since(began); waited != maxHandoverPause {
			t.Errorf("paused again for %v, want one pause in an epoch", waited-maxHandoverPause)
		}

		close(proceed)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
