package mapclient

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

// storePolicyRetry is the pause after Config.OnRBACPolicy has failed.
const storePolicyRetry = time.Second

// rbacPolicies holds the newest RBAC policy for an application that sets Config.OnRBACPolicy. It never goes back
// to an older one.
type rbacPolicies struct {
	newest atomic.Pointer[access.Policy] // nil before the first policy
	stored atomic.Uint64                 // the version of the policy that the application has stored
	wake   chan struct{}                 // a signal wakes storeRBACPolicies
}

func (p *rbacPolicies) init(stored *access.Policy) {
	p.wake = make(chan struct{}, 1)
	if stored != nil {
		p.newest.Store(stored)
		p.stored.Store(stored.Version)
	}
}

// reportRBACPolicyVersion tells a coordinator which policy the application has stored. The coordinator then
// sends each newer policy.
func (c *Client) reportRBACPolicyVersion(conn transport.Conn) {
	if c.config.OnRBACPolicy != nil {
		// If this fails, the next connection reports the version again.
		_ = conn.Send(protocol.Encode(protocol.RBACPolicyVersion{Version: c.policies.stored.Load()}))
	}
}

// takeRBACPolicy adopts a policy from a coordinator, unless the client already knows a later one.
func (c *Client) takeRBACPolicy(p *access.Policy) {
	if c.config.OnRBACPolicy == nil {
		return
	}

	for {
		newest := c.policies.newest.Load()
		if newest != nil && p.Version <= newest.Version {
			return
		}
		if c.policies.newest.CompareAndSwap(newest, p) {
			signal(c.policies.wake)
			return
		}
	}
}

// returnRBACPolicy sends the application's policy to coordinators that have only an older policy, because they
// were restored from a backup.
func (c *Client) returnRBACPolicy(conn transport.Conn, version uint64) {
	if p := c.policies.newest.Load(); p != nil && p.Version > version {
		_ = conn.Send(protocol.Encode(protocol.RBACPolicy{Policy: p})) // the coordinator retries
	}
}

// storeRBACPolicies passes each new policy to the application, and reports to the coordinators what the application has
// stored.
func (c *Client) storeRBACPolicies() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.policies.wake:
		}

		p := c.policies.newest.Load()
		if err := c.config.OnRBACPolicy(p); err != nil {
			c.log.Error("RBAC policy not stored; retrying", "version", p.Version, "err", err)
			c.pause(storePolicyRetry, nil /* wake */)
			signal(c.policies.wake)
			continue
		}

		c.policies.stored.Store(p.Version)
		for _, link := range c.allLinks() {
			c.reportRBACPolicyVersion(link.transport)
		}
	}
}
