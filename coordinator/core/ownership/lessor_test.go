package ownership

import "testing"

// The leader may have failed to commit the end, while the node asks for the partition again.
func TestEndOfOwnershipIsProposedAgain(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.want(0)
	r := p.holder.Renew(p.now)
	p.reply(&r) // the reply is lost, so the session continues

	p.now += Expiry
	if p.expired() != 1 {
		t.Fatal("the leader does not end the ownership")
	}

	if gained, _ := p.renew(); len(gained) != 0 {
		t.Fatal("the leader lists an ownership that it has proposed to end")
	}
	if p.expired() != 1 {
		t.Error("the leader does not propose the end again: the partition stays without an owner")
	}
}

// A leader whose disk has stalled continues in the same term.
func TestLeaderRemembersWhatItProposedInItsTerm(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.own(0)
	r := p.holder.Renew(p.now)
	p.now += Expiry
	p.expired()
	p.lessor.BecameLeader(p.now, 1, p.state.Owners())
	if a := p.reply(&r); len(a.Owned) != 0 || a.Matches {
		t.Errorf("got %+v, want no ownership: the command to end it may still be applied", a)
	}
}
