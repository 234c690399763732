package access

import (
	"fmt"
	"slices"
	"strings"
)

// Limits of issuers.
const (
	// MaxIssuers limits the issuers of a policy.
	MaxIssuers = 16
	// MaxIssuerKeys limits the public keys of one issuer.
	MaxIssuerKeys = 32
	// maxKeysURLSize is the length of the longest URL of a key set, in bytes.
	maxKeysURLSize = 1024
)

// Issuer is an application or identity provider that signs tokens. All its subjects are given the same role.
type Issuer struct {
	Name     string      `json:"name"`     // the iss claim of its tokens
	Audience string      `json:"audience"` // the value that their aud claim must contain
	Role     string      `json:"role"`
	Keys     []PublicKey `json:"keys"`
	KeysURL  string      `json:"keys_url,omitempty"` // if set, the leader refreshes Keys from this URL
	KeysCA   string      `json:"keys_ca,omitempty"`  // PEM certificates that replace the system's CAs for KeysURL
}

// PublicKey verifies the signatures of an issuer. This package never parses a key, because the validity of a
// replicated policy must not depend on the version of a library.
type PublicKey struct {
	ID  string `json:"id"`  // the kid, which may be empty
	JWK string `json:"jwk"` // the key as JSON (RFC 7517)
}

// SetIssuer adds or replaces an issuer.
type SetIssuer struct {
	Issuer   Issuer
	IfAbsent bool `cluster_version:"5"` // see IsIfAbsent
}

// DeleteIssuer removes an issuer, which invalidates all its tokens.
type DeleteIssuer struct{ Name string }

// RefreshKeys replaces the keys of an issuer. It is rejected unless the policy still contains exactly that issuer,
// so that a slow download cannot undo an operator's change.
type RefreshKeys struct {
	Issuer Issuer
	Keys   []PublicKey
}

func (c SetIssuer) apply(p *Policy) error {
	if err := p.requireRole(c.Issuer.Role); err != nil {
		return err
	}
	if _, exists := p.Issuer(c.Issuer.Name); exists && c.IfAbsent {
		return existsError("issuer", c.Issuer.Name)
	}

	c.Issuer.Keys = slices.Clone(c.Issuer.Keys)
	p.Issuers = with(p.Issuers, c.Issuer, issuerName)
	return nil
}

func (c DeleteIssuer) apply(p *Policy) (err error) {
	p.Issuers, err = remove(p.Issuers, c.Name, issuerName, "issuer")
	return err
}

func (c RefreshKeys) apply(p *Policy) error {
	if current, found := p.Issuer(c.Issuer.Name); !found || !current.Equal(&c.Issuer) {
		return fmt.Errorf("%w: issuer %.80q was changed while its keys were being fetched", ErrInvalid, c.Issuer.Name)
	}

	c.Issuer.Keys = c.Keys
	return SetIssuer{Issuer: c.Issuer}.apply(p)
}

func issuerName(i *Issuer) string { return i.Name }

// Issuer returns the issuer with a name.
func (p *Policy) Issuer(name string) (*Issuer, bool) {
	if i, found := find(p.Issuers, name, issuerName); found {
		return &p.Issuers[i], true
	}
	return nil, false
}

// Equal reports whether two issuers agree in all settings and keys.
func (i *Issuer) Equal(other *Issuer) bool {
	sameTokens := i.Name == other.Name && i.Audience == other.Audience && i.Role == other.Role
	sameSource := i.KeysURL == other.KeysURL && i.KeysCA == other.KeysCA
	return sameTokens && sameSource && slices.Equal(i.Keys, other.Keys)
}

// size returns roughly how much memory the issuer takes, in bytes.
func (i *Issuer) size() int {
	size := entrySize + len(i.Name) + len(i.Audience) + len(i.Role) + len(i.KeysURL) + len(i.KeysCA)
	for _, key := range i.Keys {
		size += entrySize + len(key.ID) + len(key.JWK)
	}
	return size
}

// validateIssuers returns the first fault in the policy's issuers.
func (p *Policy) validateIssuers() error {
	if len(p.Issuers) > MaxIssuers || !isSorted(p.Issuers, issuerName) {
		return fmt.Errorf("%w: want at most %d issuers, sorted by name", ErrInvalid, MaxIssuers)
	}

	issuerOfRole := map[string]string{}
	for _, issuer := range p.Issuers {
		if err := p.validateIssuer(&issuer); err != nil {
			return fmt.Errorf("%w: issuer %.80q: %w", ErrInvalid, issuer.Name, err)
		}

		// Subjects are identified by role and name, and two issuers may use one name for different people.
		if other, isTaken := issuerOfRole[issuer.Role]; isTaken {
			return fmt.Errorf("%w: the issuers %q and %q cannot share the role %s; create a role for each",
				ErrInvalid, other, issuer.Name, issuer.Role)
		}
		issuerOfRole[issuer.Role] = issuer.Name
	}
	return nil
}

func (p *Policy) validateIssuer(i *Issuer) error {
	role, isKnown := p.Role(i.Role)
	isHTTPS := strings.HasPrefix(i.KeysURL, "https://") && len(i.KeysURL) <= maxKeysURLSize

	switch {
	case !isValidClaim(i.Name) || !isValidClaim(i.Audience):
		return fmt.Errorf("want a name and an audience of 1 to %d printable ASCII characters", MaxNameSize)
	case !isKnown:
		return fmt.Errorf("the role %.80q is unknown", i.Role)
	case role.Capability != NoCapability:
		return fmt.Errorf("signed tokens only give access to keys, so their role %s cannot have the capability %s",
			role.Name, role.Capability)
	case len(i.Keys) == 0 || len(i.Keys) > MaxIssuerKeys:
		return fmt.Errorf("%d keys: want 1 to %d", len(i.Keys), MaxIssuerKeys)
	case i.KeysURL != "" && !isHTTPS:
		return fmt.Errorf("want an https:// URL of at most %d bytes for the keys", maxKeysURLSize)
	}
	return nil
}

func isValidClaim(text string) bool {
	isPrintable := func(r rune) bool { return ' ' <= r && r <= '~' }
	return text != "" && len(text) <= MaxNameSize && consistsOf(text, isPrintable)
}

// NeedsVersion4 reports whether the policy contains issuers, rate limits or revoked subjects, all of which were
// introduced by cluster version 4. p may be nil.
func (p *Policy) NeedsVersion4() bool {
	if p == nil {
		return false
	}
	return len(p.Issuers) > 0 ||
		slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Limits != Limits{} }) ||
		slices.ContainsFunc(p.Revocations, func(r Revocation) bool { return IsSubjectName(r.Subject) })
}

// NeedsVersion4 reports whether a change requires cluster version 4.
func NeedsVersion4(c Change) bool {
	switch c := c.(type) {
	case SetIssuer, DeleteIssuer, RefreshKeys:
		return true
	case SetRole:
		return c.Role.Limits != Limits{}
	case RevokeCertificate:
		return IsSubjectName(c.Revocation.Subject)
	}
	return false
}
