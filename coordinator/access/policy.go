package access

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"
)

// Limits of a policy.
const (
	// maxVersion leaves room for recoveries, which raise the version in large steps.
	maxVersion = 1 << 62
	// MaxNameSize is the length of the longest name of a user or role, in bytes.
	MaxNameSize = 255
	// MaxPrefixSize is the length of the longest prefix of a grant, in bytes. No key is longer.
	MaxPrefixSize = 1024
	// MaxPolicySize limits the memory of a policy, in bytes. It suffices for about 8,000 tokens.
	MaxPolicySize = LegacyMaxPolicySize + revocationReserve
	// LegacyMaxPolicySize is the limit below cluster version 4. Releases up to 0.3.0 let tokens fill all of it.
	LegacyMaxPolicySize = 1 << 20
	// entrySize is the overhead of each element of a policy, in bytes, not counting its names.
	entrySize = 96
	// grantSize is the overhead of each grant of a role, in bytes, not counting its prefix.
	grantSize = entrySize / 4
)

// The errors of policies and changes wrap one of these.
var (
	ErrInvalid     = errors.New("invalid RBAC policy or change")
	ErrUnknownRole = errors.New("there is no such role")
	ErrNotFound    = errors.New("not found")
	ErrRoleInUse   = errors.New("users or tokens have the role")

	errPolicyFull    = errors.New("the policy is full")
	errPrefixMissing = fmt.Errorf(
		`%w: a grant needs "prefix" or "prefix_base64"; an empty prefix means all keys`, ErrInvalid)
)

// Policy is the cluster's RBAC policy: its users, tokens, issuers, roles and revocations. Its lists are sorted.
type Policy struct {
	Version     uint64       `json:"version"` // every change increases the version
	Users       []User       `json:"users,omitempty"`
	Tokens      []Token      `json:"tokens,omitempty"`
	Roles       []Role       `json:"roles,omitempty"` // the built-in roles are not listed
	Revocations []Revocation `json:"revocations,omitempty"`
	Signature   Hash         `json:"signature,omitzero"` // see Signed
	Issuers     []Issuer     `json:"issuers,omitempty" cluster_version:"4"`
}

// User assigns a role to a client that authenticates with a certificate.
type User struct {
	Name string `json:"name"` // the name in the client's certificate
	Role string `json:"role"`
}

// Token is a bearer token without its secret.
type Token struct {
	ID        string `json:"id"`
	Role      string `json:"role"`
	Secret    Hash   `json:"secret_sha256"` // the SHA-256 of the secret's text
	CreatedAt Time   `json:"created_at,omitzero"`
	ExpiresAt Time   `json:"expires_at,omitzero"` // Never if the token does not expire
}

// Revocation invalidates certificates or signed tokens before they expire.
type Revocation struct {
	// Subject is an identity such as "client/ci" or "subject/ada", or a certificate's serial number in lower-case
	// hexadecimal.
	Subject   string `json:"subject"`
	RevokedAt Time   `json:"revoked_at,omitzero"`
}

// Time is a wall-clock time in milliseconds since 1970. Zero means that the time is unknown or, for an expiry, Never.
type Time int64

// Never is the expiry of a token or a certificate that does not expire.
const Never Time = 0

// TimeOf returns t as a Time.
func TimeOf(t time.Time) Time { return Time(t.UnixMilli()) }

// UTC returns t as a time.Time, which is zero if t is 0.
func (t Time) UTC() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC()
}

// maxTime is the last moment of the year 9999. RFC 3339 cannot express later times.
const maxTime = 253402300799999

func (t Time) isValid() bool { return t >= 0 && t <= maxTime }

// MarshalText implements encoding.TextMarshaler. The format is RFC 3339.
func (t Time) MarshalText() ([]byte, error) { return time.UnixMilli(int64(t)).UTC().MarshalText() }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Time) UnmarshalText(text []byte) error {
	var at time.Time
	if err := at.UnmarshalText(text); err != nil {
		return err
	}
	*t = TimeOf(at)
	return nil
}

// Hash is a SHA-256 hash. Its text is hexadecimal.
type Hash [32]byte

// MarshalText implements encoding.TextMarshaler.
func (h Hash) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, h[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Hash) UnmarshalText(text []byte) error {
	decoded, err := hex.DecodeString(string(text))
	if err != nil || len(decoded) != len(h) {
		return fmt.Errorf("%w: hash %.80q: want 64 hexadecimal digits", ErrInvalid, text)
	}
	copy(h[:], decoded)
	return nil
}

// Role returns a role of the policy, or a built-in one.
func (p *Policy) Role(name string) (*Role, bool) {
	if i, found := find(builtInRoles, name, roleName); found {
		return &builtInRoles[i], true
	}
	if i, found := find(p.Roles, name, roleName); found {
		return &p.Roles[i], true
	}
	return nil, false
}

// Token returns the token with an ID.
func (p *Policy) Token(id string) (*Token, bool) {
	if i, found := find(p.Tokens, id, tokenID); found {
		return &p.Tokens[i], true
	}
	return nil, false
}

// KeepsPermissions reports whether every caller still has the permissions that an earlier policy gave it. The check
// is conservative: it also returns false when an entry was merely changed, or an expired token was deleted.
func (p *Policy) KeepsPermissions(earlier *Policy) bool {
	isSameRole := func(a, b *Role) bool { return a.Capability == b.Capability && slices.Equal(a.Grants, b.Grants) }

	keepsUsers := hasAll(p.Users, earlier.Users, userName, isSame)
	keepsIssuers := hasAll(p.Issuers, earlier.Issuers, issuerName, (*Issuer).Equal)
	keepsCallers := keepsUsers && keepsIssuers && hasAll(p.Tokens, earlier.Tokens, tokenID, isSame)
	keepsRoles := hasAll(p.Roles, earlier.Roles, roleName, isSameRole)
	addsNoRevocation := hasAll(earlier.Revocations, p.Revocations, revokedSubject, isSame)
	return keepsCallers && keepsRoles && addsNoRevocation
}

// hasAll reports whether a sorted list contains all the wanted entries, unchanged.
func hasAll[E any](list, wanted []E, nameOf func(*E) string, equal func(a, b *E) bool) bool {
	for i := range wanted {
		if at, found := find(list, nameOf(&wanted[i]), nameOf); !found || !equal(&list[at], &wanted[i]) {
			return false
		}
	}
	return true
}

func isSame[E comparable](a, b *E) bool { return *a == *b }

// These functions return the names by which the lists of a policy are sorted.
func userName(u *User) string             { return u.Name }
func tokenID(t *Token) string             { return t.ID }
func roleName(r *Role) string             { return r.Name }
func revokedSubject(r *Revocation) string { return r.Subject }

// find returns the index of a name in a sorted list, or where the name would be.
func find[E any](list []E, name string, nameOf func(*E) string) (int, bool) {
	return sort.Find(len(list), func(i int) int { return cmp.Compare(name, nameOf(&list[i])) })
}

// IsValidName reports whether a name is valid for a user or a role. Names consist of letters, digits, '.', '_'
// and '-'.
func IsValidName(name string) bool {
	return name != "" && len(name) <= MaxNameSize && consistsOf(name, isNameRune)
}

// consistsOf reports whether every rune of the text is allowed.
func consistsOf(text string, isAllowed func(rune) bool) bool {
	for _, r := range text {
		if !isAllowed(r) {
			return false
		}
	}
	return true
}

func isDigit(r rune) bool         { return '0' <= r && r <= '9' }
func isUpper(r rune) bool         { return 'A' <= r && r <= 'Z' }
func isLowerHexDigit(r rune) bool { return isDigit(r) || ('a' <= r && r <= 'f') }
func isLowerOrDigit(r rune) bool  { return isDigit(r) || ('a' <= r && r <= 'z') }
func isNameRune(r rune) bool {
	return isLowerOrDigit(r) || isUpper(r) || strings.ContainsRune("._-", r)
}

// Validate returns everything that is wrong with the policy.
func (p *Policy) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("%w: "+format, append([]any{ErrInvalid}, args...)...))
		}
	}

	callersSorted := isSorted(p.Users, userName) && isSorted(p.Tokens, tokenID)
	allSorted := callersSorted && isSorted(p.Roles, roleName) && isSorted(p.Revocations, revokedSubject)
	check(allSorted, "a list is not sorted, or has a name twice")
	check(p.Version < maxVersion, "version %d: want less than %d", p.Version, uint64(maxVersion))

	for i := range p.Roles {
		errs = append(errs, p.Roles[i].validate())
	}

	for _, u := range p.Users {
		_, known := p.Role(u.Role)
		check(IsValidName(u.Name) && u.Name != adminUser,
			"user %.80q: want letters, digits, '.', '_' and '-', and not admin", u.Name)
		check(known, "user %s has the unknown role %.80q", u.Name, u.Role)
	}

	for _, token := range p.Tokens {
		_, known := p.Role(token.Role)
		check(isValidTokenID(token.ID),
			"token %.80q: want an ID of 1 to %d lower-case letters and digits", token.ID, maxTokenIDLength)
		check(known, "token %s has the unknown role %.80q", token.ID, token.Role)
		check(token.CreatedAt.isValid() && token.ExpiresAt.isValid(),
			"token %s begins at %d and expires at %d: want milliseconds up to the year 9999",
			token.ID, token.CreatedAt, token.ExpiresAt)
	}

	for _, r := range p.Revocations {
		check(isValidSubject(r.Subject),
			"certificate %.80q: want an identity such as client/ci, or a serial number in hexadecimal", r.Subject)
		check(r.RevokedAt.isValid(),
			"certificate %s was revoked at %d: want milliseconds up to the year 9999", r.Subject, r.RevokedAt)
	}

	return errors.Join(append(errs, p.validateIssuers(), p.CheckSize(MaxPolicySize))...)
}

// CheckSize returns an error that wraps ErrInvalid if the policy takes more than limit bytes.
func (p *Policy) CheckSize(limit int) error {
	if size := p.size(); size > limit {
		return fmt.Errorf("%w: %w: %d bytes of users, tokens, roles and revocations, want at most %d: delete some",
			ErrInvalid, errPolicyFull, size, limit)
	}
	return nil
}

// isSorted reports whether a list is sorted by name and free of duplicates.
func isSorted[E any](list []E, nameOf func(*E) string) bool {
	for i := 1; i < len(list); i++ {
		if nameOf(&list[i-1]) >= nameOf(&list[i]) {
			return false
		}
	}
	return true
}

func (r *Role) validate() error {
	if _, builtIn := find(builtInRoles, r.Name, roleName); builtIn {
		return fmt.Errorf("%w: role %s is built in, and cannot be changed", ErrInvalid, r.Name)
	}
	if !IsValidName(r.Name) {
		return fmt.Errorf("%w: role %.80q: want letters, digits, '.', '_' and '-'", ErrInvalid, r.Name)
	}
	if !r.Capability.IsValid() {
		return fmt.Errorf("%w: role %s has the unknown %v", ErrInvalid, r.Name, r.Capability)
	}
	if r.Limits.Requests < 0 || r.Limits.WrittenBytes < 0 {
		return fmt.Errorf("%w: role %s: a rate limit cannot be negative", ErrInvalid, r.Name)
	}

	for _, g := range r.Grants {
		hasValidVerbs := g.Verbs != 0 && g.Verbs&^AllVerbs == 0
		if !hasValidVerbs || len(g.Prefix) > MaxPrefixSize {
			return fmt.Errorf("%w: role %s: want a prefix of at most %d bytes, and one or more verbs, for each grant",
				ErrInvalid, r.Name, MaxPrefixSize)
		}
	}
	return nil
}

// size returns roughly how much memory the policy takes, in bytes.
func (p *Policy) size() int {
	size := entrySize * (len(p.Users) + len(p.Tokens) + len(p.Roles) + len(p.Revocations))
	for i := range p.Users {
		size += len(p.Users[i].Name) + len(p.Users[i].Role)
	}
	for i := range p.Tokens {
		size += len(p.Tokens[i].ID) + len(p.Tokens[i].Role)
	}
	for i := range p.Revocations {
		size += len(p.Revocations[i].Subject)
	}
	for i := range p.Issuers {
		size += p.Issuers[i].size()
	}

	for i := range p.Roles {
		size += len(p.Roles[i].Name)
		for _, g := range p.Roles[i].Grants {
			size += grantSize + len(g.Prefix)
		}
	}
	return size
}

// Encode returns the policy as JSON, the form in which it is stored in files.
func (p *Policy) Encode() ([]byte, error) { return json.Marshal(p) }

// Decode parses and validates the output of Encode.
func Decode(text []byte) (*Policy, error) {
	p := new(Policy)
	if err := unmarshalStrictly(text, p); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	err := p.Validate()
	return p, err
}

// unmarshalStrictly rejects unknown fields, because a field added by a later release could restrict a permission.
func unmarshalStrictly(text []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return err
	}
	if d.More() {
		return errors.New("more than one JSON value")
	}
	return nil
}

// SigningKey is the key by which the coordinators recognise their own policies. It is never sent to nodes.
type SigningKey [32]byte

// Signed returns a copy of the policy with a signature. When coordinators are restored from a backup, the nodes
// send them the newer policy, and the signature proves that no node tampered with it.
func (p *Policy) Signed(key SigningKey) *Policy {
	signed := *p
	signed.Signature = p.computeSignature(key)
	return &signed
}

// HasSignature reports whether the policy was signed with the key and not modified afterwards.
func (p *Policy) HasSignature(key SigningKey) bool {
	want := p.computeSignature(key)
	return hmac.Equal(p.Signature[:], want[:])
}

// computeSignature returns the HMAC-SHA256 of the policy's JSON, without any signature that the policy already has.
func (p *Policy) computeSignature(key SigningKey) (signature Hash) {
	plain := *p
	plain.Signature = Hash{}
	text, err := plain.Encode()
	if err != nil {
		panic(err) // the types of this package can always be encoded
	}

	h := hmac.New(sha256.New, key[:])
	h.Write(text)
	h.Sum(signature[:0])
	return signature
}
