package ownership

// TermVotes counts the coordinators that confirm a leader's term. A coordinator votes for another
// leader only in a later term. So if a majority is still in this one, no other leader was elected before the leader asked.
//
// hashicorp/raft has VerifyLeader for this purpose. It also counts replies to heartbeats that were
// sent before the call, and these may be old if the leader was paused.
type TermVotes struct {
	term    uint64
	members int
	votes   map[string]struct{}
}

// NewTermVotes returns the votes for a term, in a group with this number of members. The leader
// votes too.
func NewTermVotes(term uint64, members int) *TermVotes {
	return &TermVotes{term: term, members: members, votes: map[string]struct{}{}}
}

// Add records the term in which a member is. It reports whether a majority is in the leader's term.
func (v *TermVotes) Add(member string, term uint64) bool {
	if term == v.term {
		v.votes[member] = struct{}{}
	}
	return len(v.votes) > v.members/2
}
