package cluster

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// requestRetryMin and requestRetryMax limit the time between two identical requests. The
	// first ones may come too early, because the primary's map is behind.
	requestRetryMin, requestRetryMax = 25 * time.Millisecond, 250 * time.Millisecond
	// noHooksWarningDelay is how long a learner waits for a hook before the client logs a
	// warning.
	noHooksWarningDelay = 5 * time.Second
	// maxHints limits the hints in one message.
	maxHints = 1024
)

// copyRequests sends this node's requests to the primaries: as a learner, the node requests
// copies, and reports finished ones. It is idle while this node is not a learner.
//
// The requests travel as hints: messages that a coordinator forwards, and that may be lost and are therefore resent.
type copyRequests struct {
	c    *Client
	wake chan struct{}

	// The fields below belong to the goroutine of run.
	rotation     int       // selects the coordinator that forwards the next hints
	noHooksSince time.Time // when this node became a learner without hooks; zero if it is not one
	warned       bool      // the missing hooks have been logged
}

func (r *copyRequests) init(c *Client) {
	r.c = c
	r.wake = make(chan struct{}, 1)
}

// wakeUp sends the requests at once.
func (r *copyRequests) wakeUp() { signal(r.wake) }

// run sends the requests whenever it is woken, and resends them with backoff until none is left.
func (r *copyRequests) run() {
	var resend <-chan time.Time // nil while there is nothing to resend
	delay := requestRetryMin
	for {
		select {
		case <-r.c.ctx.Done():
			return
		case <-r.wake:
			if !r.c.gather(r.wake) {
				return
			}
			delay = requestRetryMin
		case <-resend:
		}

		resend = nil
		if r.send() {
			resend = time.After(delay)
			delay = min(2*delay, requestRetryMax)
		}
	}
}

// send sends all requests once. It must be called again while there are requests, or a warning is still to come.
func (r *copyRequests) send() (callAgain bool) {
	requests, missingHooks := r.c.hooks.hints()
	r.warnWithoutHooks(missingHooks)

	via := r.nextCoordinator()
	for to, list := range requests {
		for part := range slices.Chunk(list, maxHints) {
			r.c.sendHints(via, to, part)
		}
	}
	return len(requests) > 0 || (missingHooks && !r.warned)
}

// nextCoordinator rotates through the connected coordinators, so that one that cannot reach
// the primary causes only a short delay. It returns nil if no coordinator is connected.
func (r *copyRequests) nextCoordinator() transport.Link {
	links := r.c.maps.ConnectedCoordinators()
	if len(links) == 0 {
		return nil
	}
	r.rotation++
	return links[r.rotation%len(links)]
}

// warnWithoutHooks logs once that a learner waits for a hook, because the application may have
// forgotten to register one.
func (r *copyRequests) warnWithoutHooks(missingHooks bool) {
	switch now := time.Now(); {
	case !missingHooks:
		r.noHooksSince = time.Time{}
	case r.noHooksSince.IsZero():
		r.noHooksSince = now
	case !r.warned && now.Sub(r.noHooksSince) >= noHooksWarningDelay:
		r.warned = true
		r.c.log.Warn("this node stays a learner: register a hook with Protocol.OnCopy, or set Config.NothingToCopy",
			"node", r.c.config.NodeID)
	}
}

// hints returns the requests for each primary. missingHooks is true if this node is a
// learner but the application has registered no hook.
func (h *partitionHooks) hints() (out map[protocol.NodeIncarnation][]protocol.CopyHint, missingHooks bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for id, task := range h.mu.tasks {
		// A request makes the primary send writes, so there must be none while this node cannot store them.
		if !task.needed || h.c.leaving.Load() || h.c.copies.isDropping(id) {
			continue
		}
		if len(h.mu.copyHooks) == 0 && !h.c.config.NothingToCopy {
			return nil, true
		}

		to := protocol.IncarnationOf(task.event.CopyFrom)
		if out == nil {
			out = make(map[protocol.NodeIncarnation][]protocol.CopyHint)
		}
		out[to] = append(out[to], h.hintFor(id, task))
	}
	return out, false
}

// hintFor returns the hint that requests a task's copy or, once all hooks have succeeded, reports it as finished. The
// caller holds mu.
func (h *partitionHooks) hintFor(id partition.ID, task *copyTask) protocol.CopyHint {
	kind := protocol.CopyRequested
	if task.isOpened() && task.hooksDone >= len(h.mu.copyHooks) {
		kind = protocol.CopyFinished
	}
	return protocol.CopyHint{Kind: kind, Partition: id, Epoch: task.event.Epoch, Sequence: task.event.Sequence}
}

// sendHints sends hints through a coordinator. They are lost if via is nil or the link fails, which is harmless
// because learners resend their requests.
func (c *Client) sendHints(via transport.Link, to protocol.NodeIncarnation, list []protocol.CopyHint) {
	if via != nil && len(list) > 0 {
		_ = via.Send(protocol.Encode(protocol.CopyHints{From: c.incarnation(), To: to, List: list}))
	}
}
