package ownership

import (
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Lessor is what the leading coordinator remembers about leases. It is not safe for concurrent
// use. All times are readings of the coordinator's clock.
type Lessor struct {
	grantsFrom time.Duration // no node acquires a partition before this time: see NewLessor

	// The remaining fields belong to one term. BecameLeader replaces them all.
	term         uint64
	leadingSince time.Duration // when this term began
	// firstToken separates the tokens of earlier terms, which are lower, from those of this term.
	firstToken uint64
	// renewed stores the time of each session's last renewal or reply, by session ID.
	renewed map[uint64]time.Duration
	// revoked stores, for each revoked token, the time since which no reply has listed it.
	revoked map[uint64]time.Duration
	// ended contains the tokens that the leader has proposed to end. Replies no longer list them.
	ended map[uint64]struct{}
	// nodes tracks the leases of whole nodes, which only an ephemeral cluster uses.
	nodes nodeLeases
	// allLostSince is when the live nodes of an ephemeral cluster were first seen without any partition, or notLost.
	allLostSince time.Duration
}

// NewLessor returns the Lessor of a coordinator's process. No node acquires a partition before
// grantsFrom, which should be Expiry after the start of the process unless the process created the
// cluster. The delay matters if the coordinators were restored from a backup, which may lack owners
// whose leases are still valid.
func NewLessor(grantsFrom time.Duration) *Lessor { return &Lessor{grantsFrom: grantsFrom} }

// BecameLeader begins a term. The Lessor forgets all earlier terms, because other leaders may have renewed
// leases since. Call BecameLeader when the coordinator has applied everything that was committed before
// its election.
//
// A leader whose disk had stalled may call BecameLeader again in the same term. Nothing is forgotten then,
// because commands of this term may still be on their way into the log.
func (l *Lessor) BecameLeader(now time.Duration, term uint64, owners []state.Owner) {
	if term == l.term {
		return
	}

	*l = Lessor{
		grantsFrom:   l.grantsFrom,
		term:         term,
		leadingSince: now,
		renewed:      map[uint64]time.Duration{},
		revoked:      map[uint64]time.Duration{},
		ended:        map[uint64]struct{}{},
		nodes:        nodeLeases{renewed: map[process]time.Duration{}, ended: map[process]struct{}{}},
	}
	for i := range owners {
		l.firstToken = max(l.firstToken, owners[i].Token+1)
	}
}

// Term returns the Lessor's current term, or 0 before the first one.
func (l *Lessor) Term() uint64 { return l.term }

// Changes notes the arrival of a renewal, and returns the command for the changes that it requests. wallClock, in
// microseconds since 1970, times no lease: it is a lower bound for new tokens (see state.ChangeOwners).
func (l *Lessor) Changes(now time.Duration, r *Renewal, wallClock uint64) state.ChangeOwners {
	l.renewed[r.Session.ID] = now // a new ownership must not expire before the reply is sent

	c := state.ChangeOwners{
		Session: r.Session,
		Acquire: r.Acquire,
		Release: r.Release,
		Revoke:  r.Revoke,
		Time:    wallClock,
	}
	if now < l.grantsFrom {
		c.Acquire = nil
	}
	return c
}

// Reply renews the leases of a session and its node, and returns the reply. Call Reply only after a majority of the
// coordinators has confirmed the leader's term since the renewal arrived, because another leader might otherwise have
// ended the session.
func (l *Lessor) Reply(now time.Duration, m *partition.Map, owners []state.Owner, r *Renewal) Reply {
	l.observeRevoked(now, owners)
	l.renewed[r.Session.ID] = now

	owned, digest := l.ownedBy(r.Session, owners)
	nodeRenewed := l.renewNode(now, m, r)
	reply := Reply{NodeRenewed: nodeRenewed, Matches: digest == r.Digest}
	if !reply.Matches {
		reply.Owned = owned
		reply.FirstToken = l.firstToken
	}
	return reply
}

// ownedBy returns the ownerships of a session that are neither revoked nor ended, and the sum of their digests.
func (l *Lessor) ownedBy(
	session partition.OwnerSession, owners []state.Owner,
) (owned []partition.OwnerToken, digest uint64) {
	for id := range owners {
		o := &owners[id]
		isHeldBySession := !o.IsZero() && o.Session == session
		if !isHeldBySession || o.Revoked {
			continue
		}
		if _, ended := l.ended[o.Token]; ended {
			continue
		}
		owned = append(owned, partition.OwnerToken{Partition: partition.ID(id), Token: o.Token})
		digest += Digest(o.Token)
	}
	return owned, digest
}

// Expired returns the command that ends all ownerships whose leases have certainly expired, and
// false if there are none. From then on, no reply lists those ownerships.
func (l *Lessor) Expired(now time.Duration, owners []state.Owner) (state.EndOwners, bool) {
	l.observeRevoked(now, owners)

	command := state.EndOwners{Term: l.term}
	for id := range owners {
		o := &owners[id]
		if o.IsZero() {
			continue
		}

		// Once the leader has proposed to end an ownership, it repeats the proposal until it is applied. The first
		// command may have failed, and the session may have asked for the partition again since.
		if _, proposed := l.ended[o.Token]; proposed || now-l.lastListed(o) >= Expiry {
			l.ended[o.Token] = struct{}{}
			command.Tokens = append(command.Tokens, partition.OwnerToken{Partition: partition.ID(id), Token: o.Token})
		}
	}

	l.forgetUnused(now, owners)
	return command, len(command.Tokens) > 0
}

// forgetUnused forgets the tokens and sessions that no longer own anything. A recently renewed session stays, because
// its first ownership may still be on its way into the log.
func (l *Lessor) forgetUnused(now time.Duration, owners []state.Owner) {
	sessions := map[uint64]bool{}
	tokens := map[uint64]bool{}
	for id := range owners {
		if o := &owners[id]; !o.IsZero() {
			sessions[o.Session.ID] = true
			tokens[o.Token] = true
		}
	}

	maps.DeleteFunc(l.revoked, func(token uint64, _ time.Duration) bool { return !tokens[token] })
	maps.DeleteFunc(l.ended, func(token uint64, _ struct{}) bool { return !tokens[token] })
	maps.DeleteFunc(l.renewed, func(id uint64, at time.Duration) bool { return !sessions[id] && now-at >= Expiry })
}

// lastListed returns the latest time at which a reply may have listed the owner's token. The leader must assume
// that its predecessor did so just before the election.
func (l *Lessor) lastListed(o *state.Owner) time.Duration {
	at := max(l.leadingSince, l.renewed[o.Session.ID])
	if o.Revoked {
		at = min(at, l.revoked[o.Token]) // later renewals of the session have not listed the token
	}
	return at
}

// observeRevoked records when each revoked token was first seen.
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
