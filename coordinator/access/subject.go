package access

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/transport/shellword"
)

// subjectPrefix begins the name of a signed token's subject, as in "subject/web/ada".
const subjectPrefix = "subject/"

// These errors explain why a token with a valid signature is rejected.
var (
	// ErrSignerChanged means that the policy no longer contains the Signer that a token was verified against.
	ErrSignerChanged = errors.New("the token's issuer was changed, or its key was removed; obtain a new token")
	// ErrSignedTokenExpired wraps ErrExpired.
	ErrSignedTokenExpired = fmt.Errorf("the signed token %w", ErrExpired)
)

// Signer is one key of an issuer, together with the settings that tokens were verified against.
type Signer struct {
	Issuer, Audience, Role string
	Key                    PublicKey
}

// Claims is the content of a signed token that has been verified. It is immutable, and does not depend on the time
// or on the role's grants, so it can be cached.
type Claims struct {
	signer    *Signer
	name      string // "subject/ROLE/NAME", which is unique because issuers never share a role
	validFrom Time
	expiresAt Time
}

// NewClaims returns the claims of a token whose signature, issuer and audience match the signer.
func NewClaims(signer *Signer, subject string, validFrom, expiresAt Time) (*Claims, error) {
	// JSON decoders turn all invalid characters into U+FFFD, which would give different subjects the same name.
	if subject == "" || len(subject) > MaxNameSize || strings.ContainsRune(subject, utf8.RuneError) {
		return nil, fmt.Errorf("the token's sub claim is missing or invalid; want 1 to %d bytes of UTF-8", MaxNameSize)
	}

	return &Claims{
		signer:    signer,
		name:      SubjectName(signer.Role, EncodeSubject(subject)),
		validFrom: validFrom,
		expiresAt: expiresAt,
	}, nil
}

// Name returns the name of the caller, such as "subject/web/ada".
func (c *Claims) Name() string { return c.name }

// subject returns the text that replaces $sub in grants, or "" if c is nil.
func (c *Claims) subject() string {
	if c == nil {
		return ""
	}
	return c.name[len(subjectPrefix)+len(c.signer.Role)+len("/"):]
}

// AuthenticateClaims returns the caller that a verified token identifies.
func (p *Policy) AuthenticateClaims(c *Claims, now Time) (Caller, error) {
	switch {
	case !p.trusts(c.signer):
		return Caller{}, ErrSignerChanged
	case now >= c.expiresAt:
		return Caller{}, fmt.Errorf("%w: its exp claim is %s, and the cluster time is %s; obtain a new token",
			ErrSignedTokenExpired, c.expiresAt.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	case now < c.validFrom:
		return Caller{}, fmt.Errorf("the token is not valid yet: its nbf or iat claim is after the cluster time, %s; "+
			"check the issuer's clock", now.UTC().Format(time.RFC3339))
	case p.IsRevoked(c.name, "") || p.isRevokedAtAllIssuers(c.subject()):
		return Caller{}, fmt.Errorf("%s is revoked", c.name)
	}

	role, _ := p.Role(c.signer.Role)
	return Caller{name: c.name, role: role, expiresAt: c.expiresAt, claims: c}, nil
}

// isRevokedAtAllIssuers reports whether "subject/NAME" is revoked. It compares that text in two parts, because joining
// them would allocate on every request.
func (p *Policy) isRevokedAtAllIssuers(subject string) bool {
	_, found := slices.BinarySearchFunc(p.Revocations, subject, func(r Revocation, subject string) int {
		if name, isSubject := strings.CutPrefix(r.Subject, subjectPrefix); isSubject {
			return strings.Compare(name, subject)
		}
		return strings.Compare(r.Subject, subjectPrefix)
	})
	return found
}

// checkSubjectsStayRevoked returns an error if setting an issuer could let a revoked subject in again. That happens
// when the issuer's role changes, because a revocation of "subject/ROLE/NAME" identifies the issuer by its role. The
// policy does not remember deleted issuers, so a new one may be the former owner of any role that has no issuer.
func (p *Policy) checkSubjectsStayRevoked(next *Issuer) error {
	old, exists := p.Issuer(next.Name)
	mayHaveHad := func(role string) bool {
		if exists {
			return role == old.Role
		}
		return !slices.ContainsFunc(p.Issuers, func(i Issuer) bool { return i.Role == role })
	}

	for _, r := range p.Revocations {
		role, subject, hasRole := SplitSubjectName(r.Subject)
		renamed := SubjectName(next.Role, subject)
		if !hasRole || !mayHaveHad(role) || p.IsRevoked(renamed, "" /* serial */) || p.isRevokedAtAllIssuers(subject) {
			continue
		}

		if exists {
			return fmt.Errorf("%w: the revocation of %s would not apply to the new role; "+
				"first run holdfast cert revoke %s, and do the same for the other revoked subjects of role %s",
				ErrInvalid, r.Subject, shellword.Quote(renamed), role)
		}
		return fmt.Errorf("%w: %s is revoked, but role %s has no issuer, and this one may have had it before; "+
			"keep that role, or first run holdfast cert revoke %s; unrevoke the old name only if its tokens have expired; "+
			"holdfast cert revoked lists the other subjects of that role",
			ErrInvalid, r.Subject, role, shellword.Quote(renamed))
	}
	return nil
}

// SubjectName returns "subject/ROLE/NAME", which identifies a subject of the issuer with that role.
func SubjectName(role, subject string) string { return subjectPrefix + role + "/" + subject }

// SplitSubjectName returns the parts of "subject/ROLE/NAME". It returns false for any other revoked name.
func SplitSubjectName(name string) (role, subject string, ok bool) {
	rest, isSubject := strings.CutPrefix(name, subjectPrefix)
	role, subject, hasRole := strings.Cut(rest, "/")
	return role, subject, isSubject && hasRole
}

// trusts reports whether the signer's tokens are still valid. Adding or removing other keys does not affect them.
func (p *Policy) trusts(s *Signer) bool {
	issuer, found := p.Issuer(s.Issuer)
	if !found {
		return false
	}
	return issuer.Audience == s.Audience && issuer.Role == s.Role && slices.Contains(issuer.Keys, s.Key)
}

// EncodeSubject percent-encodes every byte except letters, digits, '-', '.', '_' and '~' (RFC 3986). Stored keys
// contain the result, so the encoding must never change.
func EncodeSubject(subject string) string {
	return strings.ReplaceAll(url.QueryEscape(subject), "+", "%20")
}

// isSubjectRune reports whether EncodeSubject can produce a character.
func isSubjectRune(r rune) bool { return isNameRune(r) || r == '~' || r == '%' }

// IsSubjectName reports whether a revocation names the subject of signed tokens, rather than certificates.
func IsSubjectName(name string) bool { return strings.HasPrefix(name, subjectPrefix) }

// isValidSubjectName reports whether a name is "subject/NAME" or "subject/ROLE/NAME", with NAME correctly encoded.
func isValidSubjectName(name string) bool {
	encoded := strings.TrimPrefix(name, subjectPrefix)
	if role, rest, found := strings.Cut(encoded, "/"); found && IsValidName(role) {
		encoded = rest
	}

	subject, err := url.PathUnescape(encoded)
	if err != nil {
		return false
	}
	return subject != "" && len(subject) <= MaxNameSize && EncodeSubject(subject) == encoded
}
