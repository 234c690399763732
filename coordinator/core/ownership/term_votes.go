package ownership

// TermVotes counts the coordinators that confirm a leader's term. A coordinator can vote for another leader only in a
// later term, so a majority that is still in this term proves that no other leader was elected before the request.
//
// VerifyLeader in hashicorp/raft is not sufficient for this. It also counts replies to heartbeats that were sent
// before the call, which may be old if the leader was paused.
type TermVotes struct {
	term    uint64
	members int
	votes   map[string]struct{}
}

// NewTermVotes starts counting the votes for a term, in a group with this number of members. The leader
// must add its own vote too.
func NewTermVotes(term uint64, members int) *TermVotes {
	return &TermVotes{term: term, members: members, votes: map[string]struct{}{}}
}

// Add records a member's current term. It reports whether a majority is now known to be in the leader's term.
func (v *TermVotes) Add(member string, term uint64) bool {
	if term == v.term {
		v.votes[member] = struct{}{}
	}
	return len(v.votes) > v.members/2
}
