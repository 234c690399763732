package mapclient

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// failingLink is a connection whose calls all end with the same error.
type failingLink struct {
	transport.Link
	err error
}

func (l failingLink) Identity() any { return &session{theirs: protocol.Handshake{Name: "c1"}} }

func (l failingLink) Call(_ []byte, _ time.Duration, done func([]byte, error)) {
	done(protocol.Encode(protocol.Reply{Code: protocol.Retry}), l.err)
}

// A leadership withdraws a change once all its proposals were dropped. If a proposal that a
// coordinator may have received were dropped, a learner could be in sync without the latest
// writes.
func TestProposalIsDroppedOnlyIfNeverSent(t *testing.T) {
	t.Parallel()
	for name, one := range map[string]struct {
		links   []*coordinatorLink
		dropped bool
	}{
		"no coordinator connected":    {nil, true},
		"ErrDown":                     {[]*coordinatorLink{{transport: failingLink{err: transport.ErrDown}}}, true},
		"ErrBacklog":                  {[]*coordinatorLink{{transport: failingLink{err: transport.ErrBacklog}}}, true},
		"ErrTooLarge":                 {[]*coordinatorLink{{transport: failingLink{err: transport.ErrTooLarge}}}, true},
		"ErrBroken":                   {[]*coordinatorLink{{transport: failingLink{err: transport.ErrBroken}}}, false},
		"ErrTimeout":                  {[]*coordinatorLink{{transport: failingLink{err: transport.ErrTimeout}}}, false},
		"rejected by the coordinator": {[]*coordinatorLink{{transport: failingLink{}}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newNode(t)
			c.links.Store(&one.links)

			dropped := 0
			c.ProposeNotify(partition.Change{Partition: 1}, func() { dropped++ })
			c.sendPending()
			if got := dropped == 1; got != one.dropped || dropped > 1 {
				t.Errorf("dropped %d times, want dropped %t", dropped, one.dropped)
			}
		})
	}
}

// slowLink is a connection to a coordinator that replies after a second.
type slowLink struct{ failingLink }

func (l slowLink) Call(body []byte, timeout time.Duration, done func([]byte, error)) {
	time.AfterFunc(time.Second, func() { l.failingLink.Call(body, timeout, done) })
}

func TestOnlyLargeProposalsWaitForSlowReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newNode(t)
		c.links.Store(&[]*coordinatorLink{{transport: slowLink{}}})
		for changes, want := range map[partition.ID]bool{100: false, 5000: true} {
			for id := range changes {
				c.Propose(Proposal{Change: partition.Change{Partition: id}})
			}
			began := time.Now()
			c.sendPending()
			if took := time.Since(began); (took == time.Second) != want {
				t.Errorf("%d changes: the next request may start after %v, want a wait for the reply: %t", changes, took, want)
			}
		}
	})
}

func TestProposalReplacesQueuedOne(t *testing.T) {
	t.Parallel()
	c := newNode(t)
	var dropped []int
	for i := range 3 {
		c.ProposeNotify(partition.Change{Partition: 1}, func() { dropped = append(dropped, i) })
	}
	c.ProposeNotify(partition.Change{Partition: 2}, func() { dropped = append(dropped, 3) })
	if !slices.Equal(dropped, []int{0, 1}) {
		t.Errorf("dropped proposals %v, want 0 and 1, which later ones replaced", dropped)
	}
}
