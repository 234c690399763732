package streams

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

// policyConn is the connection of a data node. It records what the node gets.
type policyConn struct {
	transport.Conn
	mu       sync.Mutex
	full     bool     // Send returns ErrBacklog
	policies []uint64 // versions of the policies
	ownSeen  []uint64 // versions that the coordinator reported as its own
}

func (c *policyConn) Send(body []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.full {
		return transport.ErrBacklog
	}
	m, err := protocol.Decode(body)
	switch m := m.(type) {
	case protocol.RBACPolicy:
		c.policies = append(c.policies, m.Policy.Version)
	case protocol.RBACPolicyVersion:
		c.ownSeen = append(c.ownSeen, m.Version)
	}
	return err
}

func (c *policyConn) received() (policies, ownSeen []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.policies), slices.Clone(c.ownSeen)
}

func none() []string { return nil }

// A node may say that it has a newer policy, and never send a valid one. It must not prevent changes: one of them
// may revoke its certificate.
func TestNodeCannotHoldUpRBACPolicyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newPolicyStream(func() *access.Policy { return &access.Policy{Version: 5} }, func() bool { return true })
		n3 := protocol.Handshake{Role: protocol.RoleNode, Name: "n3"}

		for i := range 10 { // a new connection does not prolong it
			conn := &policyConn{}
			s.setStored(conn, n3, 1<<60+uint64(i))
			if got, want := s.nodeAheadOf(5) != "", i < 3; got != want {
				t.Errorf("after %d s: got that changes wait for the node: %v, want %v", i, got, want)
			}
			if i < 9 {
				s.remove(conn)
			}
			<-time.After(adoptTimeout / 3)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if got := s.waitStored(ctx, 5, none); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("got %v without the change, want n3, which has another policy", got)
		}
	})
}

func TestRBACPolicyStream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var current atomic.Pointer[access.Policy]
		current.Store(&access.Policy{Version: 5})
		changed := make(chan struct{}, 1)
		s := newPolicyStream(current.Load, func() bool { return true })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.run(ctx, changed)

		same := &policyConn{}
		old := &policyConn{}
		newer := &policyConn{}
		slow := &policyConn{full: true}
		s.setStored(same, protocol.Handshake{Role: protocol.RoleNode, Name: "n1"}, 5)
		s.setStored(old, protocol.Handshake{Role: protocol.RoleNode, Name: "n2"}, 3)
		s.setStored(newer, protocol.Handshake{Role: protocol.RoleNode, Name: "n3"}, 9)
		s.setStored(slow, protocol.Handshake{Role: protocol.RoleNode, Name: "n4"}, 0)
		synctest.Wait()

		check := func(name string, c *policyConn, want ...uint64) {
			t.Helper()
			if policies, _ := c.received(); !slices.Equal(policies, want) {
				t.Errorf("%s: got policies %v, want %v", name, policies, want)
			}
		}
		check("same version", same)
		check("older version", old, 5)
		check("newer version", newer)
		if _, asked := newer.received(); len(asked) == 0 || asked[0] != 5 {
			t.Errorf("a node with a newer policy: got asked with %v, want 5", asked)
		}
		if got := s.nodeAheadOf(5); got != "n3" {
			t.Errorf("got %q as the node ahead of version 5, want n3", got)
		}
		s.remove(newer)

		short, cancelShort := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancelShort()
		if missing := s.waitStored(short, 5, none); !slices.Equal(missing, []string{"n2", "n4"}) {
			t.Errorf("got %v without version 5, want n2 and n4", missing)
		}

		slow.mu.Lock()
		slow.full = false
		slow.mu.Unlock()
		synctest.Sleep(policyRetryInterval)
		check("connection with room again", slow, 5)
		check("sent once", old, 5)

		go func() { s.setStored(old, protocol.Handshake{Role: protocol.RoleNode, Name: "n2"}, 5); s.remove(slow) }()
		if missing := s.waitStored(ctx, 5, none); len(missing) != 0 {
			t.Errorf("got %v without version 5, want none", missing)
		}
		if missing := s.waitStored(ctx, 5, func() []string { return []string{"n1", "n9", "c2"} }); !slices.Equal(missing, []string{"c2", "n9"}) {
			t.Errorf("got %v without version 5, want c2 and n9, which are not connected", missing)
		}

		current.Store(&access.Policy{Version: 6})
		changed <- struct{}{}
		synctest.Wait()
		check("after a change", same, 6)
	})
}
