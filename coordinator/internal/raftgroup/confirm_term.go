package raftgroup

import (
	"context"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

// leadsIn reports whether this coordinator believes that it leads in a term.
func (mb *Member) leadsIn(term uint64) bool { return mb.Leading() && mb.Term() == term }

// ConfirmTerm reports whether this coordinator leads in a term, and a majority is still in that term.
func (mb *Member) ConfirmTerm(ctx context.Context, term uint64) bool {
	voters := mb.Members().Voting()
	votes := ownership.NewTermVotes(term, len(voters))
	if !mb.Leading() {
		return false
	}
	if hasMajority := votes.Add(mb.config.ID, mb.Term()); hasMajority { // the group has a single voter
		return mb.leadsIn(term)
	}

	replies, asked := mb.askVotersForTerm(ctx, voters)
	for range asked {
		select {
		case reply := <-replies:
			if hasMajority := votes.Add(reply.member, reply.term); hasMajority {
				return mb.leadsIn(term)
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// termReply is the Raft term that a member has reported.
type termReply struct {
	member string
	term   uint64
}

// askVotersForTerm asks the connected voters for their terms, without waiting. It returns a channel for the replies,
// and their number. The channel has room for all of them, so the caller may stop reading early.
func (mb *Member) askVotersForTerm(ctx context.Context, voters Group) (<-chan termReply, int) {
	replies := make(chan termReply, len(voters))
	asked := 0
	question := protocol.Encode(protocol.ConfirmTerm{})
	for id, p := range mb.peers.all() {
		// A vote belongs to a data directory, so a peer is asked only if it is connected with a voter's directory.
		h, _ := p.link.Identity().(protocol.Handshake)
		if !voters.has(protocol.CoordinatorIdentity{ID: id, Store: h.Store}) {
			continue
		}

		asked++
		p.link.Call(question, lifecycle.TimeLeft(ctx, ownership.Lease), func(raw []byte, err error) {
			var reply protocol.Reply // after any failure its term is 0, which does not count as a vote
			if err == nil {
				reply, _ = decodeReply(raw)
			}
			replies <- termReply{member: id, term: reply.Term}
		})
	}
	return replies, asked
}
