package cluster

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/partition"
)

// askForZero begins a call of Own, and returns it with the renewal that asks for the partition.
func askForZero(t *testing.T, c *Client) (*ownerCall, ownership.SentRenewal) {
	o := &c.owners
	o.mu.Lock()
	defer o.mu.Unlock()
	call := &ownerCall{ctx: t.Context(), granted: make(chan *Ownership, 1)}
	o.mu.waiting[0] = append(o.mu.waiting[0], call)
	o.updateWanted()
	return call, o.mu.holder.Renew(c.config.Clock())
}

// grant replies to a renewal: the node owns partition 0.
func grant(c *Client, r *ownership.SentRenewal, token uint64) {
	c.owners.handleReply(r, &ownership.Reply{Changed: true, Owned: []partition.OwnerToken{{Partition: 0, Token: token}}})
}

// Such an ownership would never end.
func TestLateGrantDoesNotBegin(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(c *Client, thenGrant func()){
		"after Close": func(c *Client, thenGrant func()) {
			c.owners.closeAll()
			thenGrant()
		},
		"while the process is being fenced": func(c *Client, thenGrant func()) {
			c.config.OnFenced = func(error) { thenGrant() }
			c.maps.Fence(&RejectedError{Node: "n1"})
		},
		"after another node became primary": func(c *Client, thenGrant func()) {
			c.publish(mapAtEpoch(6, func(p *partition.Configuration) { p.Primary = "n2" }))
			thenGrant()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newPrimary(t)
			call, r := askForZero(t, c)

			event(c, func() { grant(c, &r, 7) })
			select {
			case own := <-call.granted:
				if own != nil { // fencing closes the channel
					t.Errorf("got %+v, want no ownership", own)
				}
			default:
			}

			if next := c.owners.mu.holder.Renew(c.config.Clock()); len(next.Release) != 1 {
				t.Errorf("got %+v, want the partition given back", next.Renewal)
			}
		})
	}
}

func TestOwnFailsWhenFenced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		p := partitionZero(t, c)
		result := make(chan error)
		go func() {
			_, err := c.Own(t.Context(), p)
			result <- err
		}()
		synctest.Wait()

		c.maps.Fence(&RejectedError{Node: "n1"})
		if err := <-result; !errors.Is(err, ErrFenced) {
			t.Errorf("a call that waits: got %v, want %v", err, ErrFenced)
		}
		if _, err := c.Own(t.Context(), p); !errors.Is(err, ErrFenced) {
			t.Errorf("a new call: got %v, want %v", err, ErrFenced)
		}
	})
}

// A new map may come together with another event. The test is not parallel: on one CPU, each Gosched would give a busy
// test a whole time slice, and the lease would expire.
func TestEveryMapEndsMovedOwnerships(t *testing.T) {
	for range 10 {
		c := newPrimary(t)
		call, r := askForZero(t, c)
		grant(c, &r, 7)
		own := <-call.granted
		stopped := make(chan struct{})
		go func() { defer close(stopped); c.owners.run() }()

		c.owners.mu.Lock() // run waits for it after it has taken the channel of the next map
		signal(c.owners.wake)
		for range 1000 {
			runtime.Gosched()
		}
		signal(c.owners.wake)
		c.publish(mapAtEpoch(6, func(p *partition.Configuration) { p.Primary = "n2" }))
		c.owners.mu.Unlock()

		select {
		case <-own.Context().Done():
		case <-time.After(ownership.Lease / 2):
			t.Fatal("the ownership continues although another node is the primary")
		}
		if cause := context.Cause(own.Context()); !errors.Is(cause, ErrNotPrimary) {
			t.Errorf("got %v, want %v", cause, ErrNotPrimary)
		}

		c.cancel()
		<-stopped
	}
}

// A call of Own may wait for a partition that another node still owns.
func TestCloseDoesNotWaitForRequests(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	call, r := askForZero(t, c)
	grant(c, &r, 7)
	(<-call.granted).Release()

	_, r = askForZero(t, c)
	c.owners.handleReply(&r, &ownership.Reply{Changed: true, Matches: true})

	closed := make(chan struct{})
	go func() {
		defer close(closed)
		c.owners.closeAll()
		c.owners.waitReleased(t.Context())
	}()
	select {
	case <-closed:
	case <-time.After(ownership.Lease / 2):
		t.Error("Close waits for a partition that is not needed any more")
	}
}

// A primary with an old map may still send writes to a server that the coordinators have removed.
func TestAcceptNeedsLeaseInEphemeralCluster(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	m := mapAtEpoch(6, nil)
	m.Settings.Ephemeral = true
	c.publish(m)
	p := partitionZero(t, c)

	if err := c.Protocol().Accept(p, 6); !errors.Is(err, ErrNotReplica) || !errors.Is(err, ErrLeaseExpired) {
		t.Errorf("without a lease: got %v, want %v", err, ErrLeaseExpired)
	}
	if err := c.Protocol().Accept(p, 5); !errors.Is(err, ErrStaleEpoch) || errors.Is(err, ErrNotReplica) {
		t.Errorf("an old epoch without a lease: got %v, want %v", err, ErrStaleEpoch)
	}

	c.lease.extend(c.config.Clock())
	if c.Protocol().Accept(p, 6) != nil {
		t.Errorf("with a lease: got %v", c.Protocol().Accept(p, 6))
	}
}
