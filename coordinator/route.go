package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
)

// requestContext returns a context for a request with this timeout. Zero means
// Timings.RequestTimeout. The context also ends with the coordinator.
func (c *Coordinator) requestContext(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		timeout = c.config.Timings.RequestTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, min(timeout, protocol.MaxRequestTimeout))
	stop := context.AfterFunc(c.scope.Context(), cancel)
	return ctx, func() { stop(); cancel() }
}

// route handles a request if this coordinator leads, and otherwise forwards it to the leader. It
// retries until ctx ends if there is no leader, or if the outcome is unknown: every request may be
// repeated.
//
// Once an attempt had an unknown outcome, a later Retry says nothing about it. Only a result ends the
// request then.
func (c *Coordinator) route(ctx context.Context, m protocol.Message) protocol.Reply {
	r, _ := c.routeFor(ctx, m, func() error { return nil })
	return r
}

// routeFor is route for a caller that may lose its right while the request waits for a leader. A coordinator that
// has just started also has an old access table until then. So check judges the caller before each attempt.
// routeFor returns its error if nothing was applied.
func (c *Coordinator) routeFor(ctx context.Context, m protocol.Message, check func() error) (protocol.Reply, error) {
	request := protocol.Encode(m)
	var unknown *protocol.Reply
	for {
		leading, version := c.member.Leading(), c.fsm.AccessVersion() // before check, which has at least this table
		if err := check(); err != nil {
			if unknown != nil {
				return *unknown, nil
			}
			return protocol.Reply{}, err
		}
		var r protocol.Reply
		if leading {
			r = c.handleAsLeader(ctx, m)
		} else {
			r = c.member.Forward(ctx, request, version)
		}
		switch r.Code {
		case protocol.Retry:
		case protocol.OutcomeUnknown:
			unknown = &r
		case protocol.OK, protocol.Refused, protocol.Invalid, protocol.NodeRemoved, protocol.OperationReused, protocol.Wait, protocol.UnknownRole:
			return r, nil
		}
		select {
		case <-ctx.Done():
			if unknown != nil {
				return *unknown, nil
			}
			return r, nil
		case <-time.After(raftgroup.RetryInterval):
		}
	}
}

// handleForwarded handles a request that another coordinator has forwarded. That coordinator has judged the
// caller, but perhaps by an old access table, from before the caller lost its right.
func (c *Coordinator) handleForwarded(ctx context.Context, m protocol.Message, version uint64) protocol.Reply {
	if !c.member.Leading() {
		return c.member.NotLeaderReply()
	}
	if lost := c.fsm.RightsLostAt(); c.authorizer != nil && isAdminCommand(m) && version < lost {
		return protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf("this coordinator has access table %d, and needs version %d, which takes rights away", version, lost)}
	}
	return c.handleAsLeader(ctx, m)
}

// isAdminCommand reports whether a request comes from an operator, not from a node.
func isAdminCommand(m protocol.Message) bool {
	switch m.(type) {
	case protocol.AdminRequest, protocol.ChangeAccessRequest, protocol.RecoverPartitionRequest, protocol.RecoverMapRequest:
		return true
	}
	return false
}

// handleAsLeader handles a request on the leader. It returns Retry if this coordinator does not lead.
func (c *Coordinator) handleAsLeader(ctx context.Context, m protocol.Message) protocol.Reply {
	if !c.member.Leading() {
		return c.member.NotLeaderReply()
	}
	switch m := m.(type) {
	case protocol.Register:
		return c.registrar.Register(ctx, m)
	case protocol.SetMetadataRequest:
		return c.registrar.SetMetadata(ctx, m)
	case protocol.ProposeChanges:
		return c.loops.Propose(ctx, m)
	case protocol.RecoverPartitionRequest:
		return c.recoverPartition(ctx, m)
	case protocol.AdminRequest:
		return c.runAdminCommand(ctx, m)
	case protocol.RecoverMapRequest:
		return c.recoverMap(ctx, m)
	case protocol.ChangeAccessRequest:
		return c.changeAccess(ctx, m)
	case protocol.ReportRestoreRequest:
		return c.member.RecordRestore(ctx, m)
	case protocol.RenewOwnership:
		return c.loops.RenewOwnership(ctx, &m.Renewal)
	}
	return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("the leader does not accept %T", m)}
}
