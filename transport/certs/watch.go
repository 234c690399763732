package certs

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"time"
)

const (
	// renewSpread is the time over which the connections of a process are renewed after its
	// certificate has changed. Including the wait for the next check, renewal takes at most 5 s.
	renewSpread = 3 * time.Second
	// renewBefore is how long before a certificate expires its connections are renewed. For a
	// short-lived certificate, it is capped at a tenth of the remaining lifetime.
	renewBefore = time.Minute
	// untrustedTimeout is how long a connection stays open after its peer's CA is removed from
	// ca.crt. This gives the peer time to open another connection with its new certificate.
	untrustedTimeout = 40 * time.Second
)

// Watch checks the certificates of both sides every second until stop is called. It calls end when the connection must
// close. It calls renew, which may be nil, when a new connection with current certificates should replace this one,
// and repeats that call every few seconds. Neither function may block.
func (c *Conn) Watch(renew func(), end func(reason error)) (stop func()) {
	c.mu.Lock()
	c.renew = renew
	c.end = end
	if expires := c.earliestExpiry(); !expires.IsZero() {
		c.renewAt = expires.Add(-min(renewBefore, time.Until(expires)/10))
	}
	c.mu.Unlock()

	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	c.store.conns[c] = struct{}{}
	return c.unwatch
}

func (c *Conn) unwatch() {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	delete(c.store.conns, c)
}

// earliestExpiry returns when the first certificate of the two sides expires. The caller holds mu.
func (c *Conn) earliestExpiry() time.Time {
	peerExpiresFirst := c.hasPeerCertificate() && c.expires.Before(c.set.expires)
	if !c.set.hasOwnCertificate() || peerExpiresFirst {
		return c.expires
	}
	return c.set.expires
}

// recheck calls end if a certificate is no longer valid, or renew if a renewal is due.
func (c *Conn) recheck(now time.Time) {
	c.mu.Lock()
	err := c.updateTrust(now)
	latest := c.store.current.Load()
	isOwnReplaced := latest != c.set && !bytes.Equal(latest.files.certificate, c.set.files.certificate)
	if isOwnReplaced {
		c.renewSoon(now)
	}

	renew := c.renew
	end := c.end
	isRenewalDue := !c.renewAt.IsZero() && !now.Before(c.renewAt)
	if isRenewalDue {
		c.renewAt = now.Add(c.renewalWindow(now)) // schedule another attempt in case this one fails
	}
	c.mu.Unlock()

	switch {
	case err != nil:
		end(err)
	case isRenewalDue && renew != nil:
		renew()
	}
}

// updateTrust returns an error if a certificate of either side is no longer valid. If only the peer's CA is
// missing, it schedules a renewal and tolerates the connection for untrustedTimeout. The caller holds mu.
func (c *Conn) updateTrust(now time.Time) error {
	err := c.checkPeer(now)
	if errors.Is(err, errUnknownCA) {
		if c.untrustedSince.IsZero() {
			c.untrustedSince = now
		}
		c.renewSoon(now)
		if now.Sub(c.untrustedSince) < untrustedTimeout {
			return nil
		}
	}
	if err != nil {
		return err
	}

	if c.set.hasOwnCertificate() && now.After(c.set.expires) {
		return errors.New("the certificate of this process expired")
	}
	return nil
}

// renewSoon schedules a renewal, unless one is due in the next few seconds. The time is random, so that the connections
// of a process are not all renewed at once. The caller holds mu.
func (c *Conn) renewSoon(now time.Time) {
	if within := c.renewalWindow(now); c.renewAt.IsZero() || c.renewAt.After(now.Add(within)) {
		c.renewAt = now.Add(rand.N(within))
	}
}

// renewalWindow returns the time within which a renewal should happen: renewSpread, or half of the
// time that is left. The caller holds mu.
func (c *Conn) renewalWindow(now time.Time) time.Duration {
	within := min(renewSpread, c.earliestExpiry().Sub(now)/2)
	return max(within, time.Millisecond) // rand.N requires a positive limit
}
