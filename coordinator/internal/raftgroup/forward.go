package raftgroup

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/transport"
)

type operatorKey struct{}

// WithOperator adds the name of an admin command's caller to its context. Forward passes the name on to the leader.
func WithOperator(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, operatorKey{}, name)
}

// OperatorOf returns the name that WithOperator set, or "".
func OperatorOf(ctx context.Context) string {
	name, _ := ctx.Value(operatorKey{}).(string)
	return name
}

// Forward sends a request to the leader, and returns the reply. policyVersion identifies the RBAC policy against which
// the caller was authorized.
func (mb *Member) Forward(ctx context.Context, request []byte, policyVersion uint64) protocol.Reply {
	leader := mb.Leader()
	p, ok := mb.peers.all()[leader]
	if !ok {
		return mb.NotLeaderReply()
	}

	left := lifecycle.TimeLeft(ctx, protocol.MaxRequestTimeout)
	forwarded := protocol.Encode(protocol.ForwardedRequest{
		Timeout:           left,
		Request:           request,
		RBACPolicyVersion: policyVersion,
		Operator:          OperatorOf(ctx),
	})
	replied := make(chan protocol.Reply, 1)
	p.link.Call(forwarded, left, func(raw []byte, err error) {
		replied <- forwardedReply(leader, raw, err)
	})

	select {
	case r := <-replied:
		return r
	case <-ctx.Done():
		return forwardFailure(leader, ctx.Err())
	}
}

// forwardedReply returns the leader's reply, or a reply that explains why there is none.
func forwardedReply(leader string, raw []byte, callErr error) protocol.Reply {
	if callErr != nil {
		return forwardFailure(leader, callErr)
	}

	reply, err := decodeReply(raw)
	if err != nil {
		return forwardFailure(leader, err)
	}
	return reply
}

// forwardFailure stands in for the leader's reply. The outcome is unknown, unless the request was certainly not sent.
func forwardFailure(leader string, err error) protocol.Reply {
	code := protocol.OutcomeUnknown
	wasNotSent := errors.Is(err, transport.ErrDown) ||
		errors.Is(err, transport.ErrBacklog) ||
		errors.Is(err, transport.ErrTooLarge)
	if wasNotSent {
		code = protocol.Retry
	}
	return protocol.Reply{Code: code, Text: fmt.Sprintf("ask coordinator %s, the leader: %v", leader, err)}
}

func decodeReply(raw []byte) (protocol.Reply, error) {
	m, err := protocol.Decode(raw)
	if err != nil {
		return protocol.Reply{}, err
	}
	r, ok := m.(protocol.Reply)
	if !ok {
		return protocol.Reply{}, fmt.Errorf("%w: got %T, want a reply", protocol.ErrMalformed, m)
	}
	return r, nil
}

// NotLeaderReply returns Retry, with the reason why this coordinator cannot reach a leader.
func (mb *Member) NotLeaderReply() protocol.Reply {
	text := errNoLeader.Error()
	if reason := mb.Ready(); reason != nil {
		text = reason.Error()
	}
	return protocol.Reply{Code: protocol.Retry, Text: text}
}
