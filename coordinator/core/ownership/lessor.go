package ownership

import (
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// noOwner is the token of a partition without an owner.
const noOwner = 0

// Lessor is what the leading coordinator remembers about leases. It is not safe for concurrent
// use. All times are readings of the coordinator's clock.
type Lessor struct {
	grantsFrom time.Duration

	term    uint64
	leadsAt time.Duration
	// firstToken is above the tokens of all owners of earlier terms, and at most the first one of this term.
	firstToken uint64
	// renewed has the time of each session's last renewal or reply, by the session's ID.
	renewed map[uint64]time.Duration
	// revoked has the time since which no reply has listed a revoked token.
	revoked map[uint64]time.Duration
	// ended has the tokens that the leader has proposed to end. Replies no longer list these tokens.
	ended map[uint64]struct{}
	nodes nodeLeases
}

// NewLessor returns the Lessor of a coordinator's process. No node acquires a partition before
// grantsFrom. Set grantsFrom to Expiry after the start of the process, unless the process has created the
// cluster: if the coordinators were restored from a backup, the backup may lack owners whose leases still
// last.
func NewLessor(grantsFrom time.Duration) *Lessor { return &Lessor{grantsFrom: grantsFrom} }

// BecameLeader begins a term. The Lessor forgets all earlier terms: other leaders may have renewed
// leases since. Call BecameLeader when the coordinator has applied everything that was committed before
// its election.
//
// A leader whose disk had stalled may call BecameLeader again in the same term. Then nothing is forgotten:
// commands of this term may still be on their way into the log.
func (l *Lessor) BecameLeader(now time.Duration, term uint64, owners []state.Owner) {
	if term == l.term {
		return
	}
	first := nodeLeases{renewed: map[process]time.Duration{}, ended: map[process]struct{}{}}
	*l = Lessor{nodes: first, grantsFrom: l.grantsFrom, term: term, leadsAt: now, renewed: map[uint64]time.Duration{}, revoked: map[uint64]time.Duration{}, ended: map[uint64]struct{}{}}
	for i := range owners {
		l.firstToken = max(l.firstToken, owners[i].Token+1)
	}
}

// Term returns the term that the Lessor works in, 0 before the first one.
func (l *Lessor) Term() uint64 { return l.term }

// Changes returns the command for the changes that a renewal asks for, when the renewal arrives.
// wallClock is the time in microseconds since 1970.
func (l *Lessor) Changes(now time.Duration, r *Renewal, wallClock uint64) state.ChangeOwners {
	l.renewed[r.Session.ID] = now // the leader must not end a grant before the reply
	c := state.ChangeOwners{Session: r.Session, Acquire: r.Acquire, Release: r.Release, Revoke: r.Revoke, Time: wallClock}
	if now < l.grantsFrom {
		c.Acquire = nil
	}
	return c
}

// Reply returns the reply to a renewal. Call Reply only after a majority of the coordinators has confirmed the
// leader's term since the renewal arrived: otherwise another leader may have ended the session.
func (l *Lessor) Reply(now time.Duration, m *partition.Map, owners []state.Owner, r *Renewal) Reply {
	l.observeRevoked(now, owners)
	l.renewed[r.Session.ID] = now
	var owned []partition.OwnerToken
	var digest uint64
	for id := range owners {
		o := &owners[id]
		if o.Token == noOwner || o.Revoked || o.Session != r.Session {
			continue
		}
		if _, ended := l.ended[o.Token]; ended {
			continue
		}
		owned = append(owned, partition.OwnerToken{Partition: partition.ID(id), Token: o.Token})
		digest += Digest(o.Token)
	}
	a := Reply{NodeRenewed: l.renewNode(now, m, r), Matches: digest == r.Digest}
	if !a.Matches {
		a.Owned = owned
		a.FirstToken = l.firstToken
	}
	return a
}

// Expired returns the command that ends all ownerships whose leases have certainly expired, and
// false if there are none.
func (l *Lessor) Expired(now time.Duration, owners []state.Owner) (state.EndOwners, bool) {
	l.observeRevoked(now, owners)
	command := state.EndOwners{Term: l.term}
	sessions := map[uint64]struct{}{}
	tokens := map[uint64]struct{}{}
	for id := range owners {
		o := &owners[id]
		if o.Token == noOwner {
			continue
		}
		sessions[o.Session.ID] = struct{}{}
		tokens[o.Token] = struct{}{}
		// The command may have failed, and the session may have asked for the partition again since.
		if _, proposed := l.ended[o.Token]; proposed || now-l.lastListed(o) >= Expiry {
			l.ended[o.Token] = struct{}{}
			command.Tokens = append(command.Tokens, partition.OwnerToken{Partition: partition.ID(id), Token: o.Token})
		}
	}
	maps.DeleteFunc(l.revoked, func(t uint64, _ time.Duration) bool { _, exists := tokens[t]; return !exists })
	maps.DeleteFunc(l.ended, func(t uint64, _ struct{}) bool { _, exists := tokens[t]; return !exists })
	maps.DeleteFunc(l.renewed, func(id uint64, at time.Duration) bool { _, exists := sessions[id]; return !exists && now-at >= Expiry })
	return command, len(command.Tokens) > 0
}

// lastListed returns when a reply last listed the owner's token, at the latest. Before its
// term, the leader assumes the worst.
func (l *Lessor) lastListed(o *state.Owner) time.Duration {
	at := max(l.leadsAt, l.renewed[o.Session.ID])
	if o.Revoked {
		at = min(at, l.revoked[o.Token])
	}
	return at
}

func (l *Lessor) observeRevoked(now time.Duration, owners []state.Owner) {
	for id := range owners {
		o := &owners[id]
		if !o.Revoked {
			continue
		}
		if _, known := l.revoked[o.Token]; !known {
			l.revoked[o.Token] = now
		}
	}
}
