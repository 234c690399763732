package cluster

import (
	"context"
	"errors"
)

// TakeoverHook brings the in-sync replicas of a partition to the state of this node: see
// Protocol.OnTakeover.
type TakeoverHook func(ctx context.Context, w *Write) error

// OnTakeover registers the hook that runs after this node has become a partition's primary,
// before its first Write. Write waits for the hook. There is one such hook: a second call
// replaces the first.
//
// The hook brings every target of w to this node's state: it replaces all data of the
// target below w.Sequence. The target rejects the data if Accept rejects w.Epoch. The hook
// calls w.MarkFailed for each target that fails, and returns nil when all others are done.
// If the hook returns an error, that Write fails, and the next Write calls the hook again.
//
// Without the hook, a read after a failover may return an older value than an earlier read.
// The old primary may have sent its last, unacknowledged writes to only some replicas, so
// one primary could return these writes while the next does not.
func (pr Protocol) OnTakeover(hook TakeoverHook) {
	l := &pr.c.leaderships
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.takeover = hook
}

// takeoverHook returns the hook, or nil. It logs a missing hook once.
func (l *leaderships) takeoverHook() TakeoverHook {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.takeover == nil && l.mu.warnNoTakeover {
		l.mu.warnNoTakeover = false
		l.c.log.Warn("no takeover hook: after a failover, reads may return older values than before; "+
			"register one with Protocol.OnTakeover", "node", l.c.config.NodeID)
	}
	return l.mu.takeover
}

// ensureTakenOver runs the takeover hook once in a leadership.
func (l *leadership) ensureTakenOver(ctx context.Context) error {
	if l.isTakenOver() {
		return nil
	}

	select {
	case l.takeoverLock <- struct{}{}:
		defer func() { <-l.takeoverLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if l.isTakenOver() { // another Write ran the hook while this one waited
		return nil
	}

	if hook := l.c.leaderships.takeoverHook(); hook != nil {
		if err := l.runTakeover(ctx, hook); err != nil {
			return err
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.takenOver = true
	return nil
}

// runTakeover calls the hook. It repeats the call if a learner was promoted meanwhile, which the hook has missed.
func (l *leadership) runTakeover(ctx context.Context, hook TakeoverHook) error {
	for {
		_, err := l.write(ctx, takeoverWrite, hook)
		if !errors.Is(err, errNotStored) {
			return err
		}
	}
}

func (l *leadership) isTakenOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.takenOver
}
