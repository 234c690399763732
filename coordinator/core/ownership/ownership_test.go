package ownership

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	start = time.Hour // a reading of any clock
	tick  = time.Millisecond
)

var incarnation = partition.Incarnation{Number: 1, ID: 5}

// pair is a node and the leader, with the coordinators' state. Both have the same clock.
type pair struct {
	t      *testing.T
	now    time.Duration
	holder *Holder
	lessor *Lessor
	state  *state.Machine
	index  uint64
}

// newPair returns a node n1 that is primary of two partitions, and a leader in term 1.
func newPair(t *testing.T) *pair {
	p := &pair{t: t, now: start, lessor: NewLessor(0), state: state.New()}
	session := uint64(0)
	p.holder = NewHolder("n1", incarnation, func() uint64 { session++; return session })
	p.lessor.BecameLeader(start, 1, p.state.Owners())
	n := partition.Node{ID: "n1", Store: 9, IncarnationNumber: incarnation.Number, IncarnationID: incarnation.ID, PeerAddr: "a:1", Weight: 1}
	in := []partition.Replica{{Node: "n1", Store: 9}}
	p.apply(state.CreateCluster{
		ClusterID:   "c",
		Application: "a",
		Settings:    partition.Settings{Partitions: 2, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1},
	})
	p.apply(state.RegisterNode{Node: n})
	p.apply(state.PlacePartitions{Configurations: []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 1, MinInSync: 1, Primary: "n1", Replicas: in},
		{ID: 1, Epoch: 1, Lineage: 1, MinInSync: 1, Primary: "n1", Replicas: in},
	}})
	return p
}

func (p *pair) apply(c state.Command) {
	p.t.Helper()
	p.index++
	if r := p.state.Apply(p.index, state.WithTerm(c, 1)); r.Err != nil {
		p.t.Fatalf("%+v: %v", c, r.Err)
	}
}

// reply lets the leader handle a renewal.
func (p *pair) reply(r *SentRenewal) *Reply {
	p.apply(p.lessor.Changes(p.now, &r.Renewal, 100))
	a := p.lessor.Reply(p.now, p.state.Map(), p.state.Owners(), &r.Renewal)
	a.Changed = true
	return &a
}

// renew sends a renewal and takes its reply, without delay.
func (p *pair) renew() (gained, lost []*Ownership) {
	r := p.holder.Renew(p.now)
	return p.holder.Take(p.now, &r, p.reply(&r))
}

func (p *pair) want(ids ...partition.ID) { p.holder.Want(slices.Values(ids)) }

// own makes the node the owner of a partition.
func (p *pair) own(id partition.ID) *Ownership {
	p.t.Helper()
	p.want(id)
	gained, _ := p.renew()
	if len(gained) != 1 || gained[0].Partition != id {
		p.t.Fatalf("gained %v, want only %v", gained, id)
	}
	if !gained[0].IsValid(p.now) {
		p.t.Fatalf("the new ownership of %v is not valid", id)
	}
	return gained[0]
}

// expired returns how many ownerships the leader ends now.
func (p *pair) expired() int {
	command, _ := p.lessor.Expired(p.now, p.state.Owners())
	return len(command.Tokens)
}

func TestLeaseLastsFromSending(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)
	r := p.holder.Renew(p.now)
	p.now += Lease / 2
	p.holder.Take(p.now, &r, p.reply(&r))
	if got := o.Remaining(p.now); got != Lease/2 {
		t.Errorf("got a lease for %v more, want %v", got, Lease/2)
	}
}

func TestLeaderWaitsLongerThanTheLease(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)
	p.now += Expiry - tick
	if o.IsValid(start+Lease) || p.expired() != 0 {
		t.Error("the leader ends the ownership before its wait is over")
	}
	p.now += tick
	if p.expired() != 1 {
		t.Error("the leader does not end the ownership")
	}
}

// A node may have asked for another partition before a late reply shows that its lease expired.
func TestLeaseNeverRevives(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)

	p.now += Lease - tick
	r := p.holder.Renew(p.now)
	a := p.reply(&r)
	p.now += tick
	if o.IsValid(p.now) {
		t.Fatal("the ownership is valid after its lease")
	}

	if _, lost := p.holder.Take(p.now, &r, a); len(lost) != 1 || o.IsValid(p.now) {
		t.Errorf("after a late reply: lost %v, valid %v, want the ownership lost", lost, o.IsValid(p.now))
	}

	o.lease.extend(p.now-2*tick, p.now+Lease) // by a goroutine that read the clock earlier
	if o.IsValid(p.now) {
		t.Error("the lease began again")
	}
}

// The leader may have revoked the newest ownership after it listed it.
func TestReplyRenewsOnlyWhatItsRenewalNamed(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.want(0)
	first := p.holder.Renew(p.now)
	listed := p.reply(&first)
	p.now += Lease - tick
	later := p.holder.Renew(p.now)
	gained, _ := p.holder.Take(p.now, &first, listed)
	p.apply(state.ChangeOwners{Revoke: listed.Owned})
	a := p.reply(&later)
	p.holder.Take(p.now, &later, a)
	if !a.Matches {
		t.Errorf("got the reply %+v, want a match", a)
	}
	if len(gained) != 1 {
		t.Fatalf("gained %v, want one ownership", gained)
	}
	if got := gained[0].Remaining(p.now); got != tick {
		t.Errorf("got %v left, want %v: the match must renew nothing", got, tick)
	}
}

func TestRevokedOwnershipIsLost(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	first, second := p.own(0), p.own(1)
	p.now += Lease / 2
	p.apply(state.ChangeOwners{Revoke: []partition.OwnerToken{first.OwnerToken}})
	if _, lost := p.renew(); len(lost) != 1 || lost[0] != first {
		t.Errorf("lost %v, want only the revoked ownership", lost)
	}
	if first.IsValid(p.now) {
		t.Error("the revoked ownership is still valid")
	}
	if !second.IsValid(p.now) {
		t.Error("the other ownership is no longer valid")
	}

	p.now += Expiry - tick
	p.renew()
	if p.expired() != 0 {
		t.Error("the leader ends the ownership before its wait is over")
	}
	p.now += tick
	if p.expired() != 1 {
		t.Error("the leader does not end the revoked ownership while the session continues")
	}
}

// The command to end it may be applied later.
func TestEndedOwnershipIsNotRenewed(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)
	r := p.holder.Renew(p.now)
	p.now += Expiry
	if p.expired() != 1 {
		t.Fatal("the leader does not end the ownership")
	}
	if a := p.reply(&r); len(a.Owned) != 0 || a.Matches {
		t.Errorf("got %+v for %v, want no ownership", a, o.OwnerToken)
	}
}

func TestReleaseIsRetriedUntilApplied(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)

	p.holder.Release(o)
	for range 2 { // no reply comes
		if r := p.holder.Renew(p.now); len(r.Release) != 1 {
			t.Fatalf("got %+v, want the release", r)
		}
	}

	p.renew()
	if !p.holder.IsIdle() || p.state.Owners()[0].Token != 0 {
		t.Errorf("idle %v, owner %+v, want the partition free", p.holder.IsIdle(), p.state.Owners()[0])
	}

	if again := p.own(0); again.Token <= o.Token {
		t.Errorf("got token %d after %d", again.Token, o.Token)
	}
}

// The reply to the request may be lost, and the node may not want the partition any more.
func TestUnwantedOwnershipIsReleased(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.want(0)
	lost := p.holder.Renew(p.now)
	p.reply(&lost)
	p.want()
	p.own(1)
	p.renew()
	if owners := p.state.Owners(); owners[0].Token != 0 || owners[1].Token == 0 {
		t.Errorf("got %+v, want only partition-1 owned", owners)
	}
}

func TestNewProcessGrantsLater(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.lessor = NewLessor(start + Expiry)
	p.lessor.BecameLeader(start, 1, p.state.Owners())
	p.want(0)

	p.now += Expiry - tick
	if gained, _ := p.renew(); len(gained) != 0 {
		t.Error("a new coordinator grants a partition that may have an owner")
	}

	p.now += tick
	if gained, _ := p.renew(); len(gained) != 1 {
		t.Error("the partition is not granted after the wait")
	}
}

// A backup may have a grant whose reply never reached the node. Another node may have owned the partition since.
func TestGrantOfEarlierLeaderBeginsNoOwnership(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.want(0)
	withoutReply := p.holder.Renew(p.now)
	inBackup := p.reply(&withoutReply).Owned[0].Token

	p.lessor = NewLessor(p.now + Expiry)
	p.lessor.BecameLeader(p.now, 2, p.state.Owners())
	for range 2 {
		if gained, _ := p.renew(); len(gained) != 0 {
			t.Fatalf("an ownership begins with token %d, while the lease of another owner may last", gained[0].Token)
		}
	}

	p.now += Expiry
	p.holder.Expire(p.now)
	if o := p.own(0); o.Token <= inBackup {
		t.Errorf("got token %d, want one above %d", o.Token, inBackup)
	}
}

func TestNewLeaderWaitsForLeases(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.own(0)
	p.now += Expiry
	p.lessor.BecameLeader(p.now, 2, p.state.Owners()) // an earlier leader may have renewed the lease just now
	if p.expired() != 0 {
		t.Error("the new leader does not wait")
	}
}

func TestTermNeedsMajority(t *testing.T) {
	t.Parallel()
	v := NewTermVotes(7, 5)
	for _, vote := range []struct {
		member string
		term   uint64
		want   bool
	}{{"c1", 7, false}, {"c2", 8, false}, {"c1", 7, false}, {"c3", 7, false}, {"c4", 6, false}, {"c5", 7, true}} {
		if got := v.Add(vote.member, vote.term); got != vote.want {
			t.Errorf("after %s in term %d: got %v, want %v", vote.member, vote.term, got, vote.want)
		}
	}
}

// The leader could not commit the change, and still lists the ownership. Its work may continue, so the node
// must not give it back.
func TestRevocationIsRetriedUntilApplied(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	o := p.own(0)
	p.holder.Revoke(o)
	r := p.holder.Renew(p.now)
	p.holder.Take(p.now, &r, &Reply{Owned: []partition.OwnerToken{o.OwnerToken}})
	if next := p.holder.Renew(p.now); len(next.Revoke) != 1 || len(next.Release) != 0 {
		t.Errorf("got %+v, want the revocation again, and no release", next.Renewal)
	}
}
