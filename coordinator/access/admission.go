package access

import (
	"errors"
	"fmt"
)

const (
	// revocationReserve is the space that remains for revocations in a full policy. It suffices for about 500.
	revocationReserve = 64 << 10
	// ordinaryLimit is the size up to which users, tokens and roles may fill a policy.
	ordinaryLimit = LegacyMaxPolicySize - revocationReserve
	// refreshLimit lets refreshed keys use half of the reserve, because a missing key would lock all users out.
	refreshLimit = ordinaryLimit + revocationReserve/2
)

// Admit decides whether the leader may propose a change, and returns the time to pass to Apply. These rules are
// not part of Apply, whose effect must be the same in every release. limit is the largest policy size that the
// cluster version allows.
//
// Apply uses the time only to drop the tokens that have been expired for longer than keepExpiredMillis. If the change
// does not fit otherwise, Admit therefore returns a later time, which drops all expired tokens but no valid one.
func (p *Policy) Admit(c Change, now Time, limit int) (Time, error) {
	err := p.checkChange(c, now, limit)
	if errors.Is(err, errPolicyFull) {
		dropAllExpired := now + keepExpiredMillis
		return dropAllExpired, p.checkChange(c, dropAllExpired, limit)
	}
	return now, err
}

// checkChange returns an error if Apply rejects a change, or if the change would take space from revocations.
func (p *Policy) checkChange(c Change, at Time, limit int) error {
	next, err := p.Apply(c, p.Version+1, at)
	if err != nil {
		return err
	}
	if err := next.checkPersonalGrants(c); err != nil {
		return err
	}
	if set, ok := c.(SetIssuer); ok {
		if err := p.checkSubjectsStayRevoked(&set.Issuer); err != nil {
			return err
		}
	}

	if _, isRevocation := c.(RevokeCertificate); isRevocation {
		return next.CheckSize(limit)
	}

	allowed := ordinaryLimit
	if _, isRefresh := c.(RefreshKeys); isRefresh {
		allowed = refreshLimit
	}

	// A policy that is above the limit already must still be able to shrink.
	grows := next.size() > p.withoutExpired(at-keepExpiredMillis).size()
	if grows && next.size() > allowed {
		return fmt.Errorf("%w: %w, except for the space that is reserved for revocations: "+
			"delete some users, tokens or roles", ErrInvalid, errPolicyFull)
	}
	return nil
}

// PercentUsed returns how full the policy is. At 100, only revocations fit. Expired tokens do not count, because
// they are dropped when their space is needed.
func (p *Policy) PercentUsed(now Time) int {
	return 100 * p.withoutExpired(now).size() / ordinaryLimit
}
