package signedtoken

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

const (
	// MaxSize is the length of the longest token, in bytes.
	MaxSize = 8 << 10
	// clockSkew is how far an issuer's clock may be ahead of the cluster time. It does not extend a token's life.
	clockSkew = time.Minute
	// maxDate is the end of the year 9999 in seconds. A larger date was most likely given in milliseconds.
	maxDate = 253402300799
	// unknownKeyWindow is how long after the last token with an unknown key such tokens are still reported.
	unknownKeyWindow = time.Minute
)

// tokenTypes lists the accepted typ headers. Providers sign other JWTs, such as logout tokens, with the same keys.
var tokenTypes = []string{"jwt", "at+jwt"}

var errMalformed = errors.New("the token is not a signed JWT; " +
	"want a JSON header, JSON claims and a signature, each in unpadded base64url, separated by dots")

// IsSigned reports whether a bearer token is meant as a signed token. Stored tokens contain no dots.
func IsSigned(token string) bool { return strings.Contains(token, ".") }

// Verifier verifies the tokens of a fixed set of issuers. It is safe for concurrent use.
type Verifier struct{ issuers map[string]*issuer }

// issuer is an issuer with its parsed keys.
type issuer struct {
	access.Issuer
	keys []verifyingKey

	unknown struct {
		sync.Mutex
		tokens int64 // how many tokens named an unknown key
		lastAt time.Time
	}
}

type verifyingKey struct {
	jose.JSONWebKey
	signer *access.Signer
}

// NewVerifier returns a verifier for the issuers. It reuses the unchanged ones of the previous verifier, if any.
func NewVerifier(issuers []access.Issuer, previous *Verifier) *Verifier {
	if previous == nil {
		previous = &Verifier{}
	}

	v := &Verifier{issuers: map[string]*issuer{}}
	for _, settings := range issuers {
		parsed := previous.issuers[settings.Name]
		if parsed == nil || !parsed.Equal(&settings) {
			parsed = parseIssuer(settings)
		}
		v.issuers[settings.Name] = parsed
	}
	return v
}

func parseIssuer(settings access.Issuer) *issuer {
	i := &issuer{Issuer: settings}
	for _, public := range settings.Keys {
		key := verifyingKey{signer: &access.Signer{Issuer: i.Name, Audience: i.Audience, Role: i.Role, Key: public}}
		if err := key.UnmarshalJSON([]byte(public.JWK)); err != nil {
			continue // another release accepted the key; its tokens are reported as having an unknown key
		}
		i.keys = append(i.keys, key)
	}
	return i
}

// Verify checks everything about a token that does not depend on the time, the role or revocations, which
// access.Policy.AuthenticateClaims checks on each use. The error tells a developer what to correct.
func (v *Verifier) Verify(text string) (*access.Claims, error) {
	token, err := parse(text)
	if err != nil {
		return nil, err
	}

	// Until the signature is verified, the claims serve only to select the key.
	var claims jwt.Claims
	if err := token.UnsafeClaimsWithoutVerification(&claims); err != nil {
		return nil, errors.New("the token's claims are malformed; " +
			"want each claim once, with strings for iss, sub, aud and jti, and numbers for exp, nbf and iat")
	}
	issuer := v.issuers[claims.Issuer]
	if issuer == nil {
		return nil, fmt.Errorf("the token's iss claim %.80q names no known issuer; "+
			"it must exactly match a name in holdfast issuer list", claims.Issuer)
	}
	key, err := issuer.keyFor(&token.Headers[0])
	if err != nil {
		return nil, err
	}

	if err := token.Claims(key.Key); err != nil {
		return nil, fmt.Errorf("the token's signature does not match the issuer's key %q", key.KeyID)
	}
	return checkClaims(&claims, key.signer)
}

// parse decodes a token, and checks its header.
func parse(text string) (*jwt.JSONWebToken, error) {
	if len(text) > MaxSize {
		return nil, fmt.Errorf("the token is %d bytes long; want at most %d", len(text), MaxSize)
	}
	if !isCanonical(text) {
		return nil, errMalformed
	}

	token, err := jwt.ParseSigned(text, algorithms)
	if unexpected, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, fmt.Errorf("the token's algorithm is %.20q; want ES256, EdDSA or RS256", unexpected.Got)
	}
	if err != nil {
		return nil, errMalformed
	}

	header := token.Headers[0].ExtraHeaders
	if header["crit"] != nil || header["b64"] != nil {
		return nil, errors.New("the token's header contains crit or b64, but no extensions are supported")
	}
	if value, isTyped := header[jose.HeaderType]; isTyped {
		name, _ := value.(string)
		if !slices.Contains(tokenTypes, strings.TrimPrefix(strings.ToLower(name), "application/")) {
			return nil, fmt.Errorf("the token's typ header is %.40q; want JWT or at+jwt", name)
		}
	}
	return token, nil
}

var strictBase64 = base64.RawURLEncoding.Strict()

// isCanonical reports whether all parts use the one correct base64url spelling. Decoders ignore line breaks and spare
// bits, so the holder of one token could otherwise fill the cache with valid variants of it.
func isCanonical(text string) bool {
	for part := range strings.SplitSeq(text, ".") {
		if _, err := strictBase64.DecodeString(part); err != nil {
			return false
		}
	}
	return !strings.ContainsAny(text, "\r\n")
}

// keyFor selects a single key, so that a forged token costs at most one verification. If the token or the key lacks
// an ID, the algorithm alone must identify the key.
func (i *issuer) keyFor(header *jose.Header) (*verifyingKey, error) {
	var candidates []*verifyingKey
	for n := range i.keys {
		switch key := &i.keys[n]; {
		case key.Algorithm != header.Algorithm:
			continue
		case key.KeyID == "" || header.KeyID == "":
			candidates = append(candidates, key)
		case key.KeyID == header.KeyID:
			return key, nil
		}
	}

	switch len(candidates) {
	case 0:
		i.countUnknownKey()
		return nil, fmt.Errorf("the issuer has no %s key with the token's kid %.80q; "+
			"if the key is new, retry shortly, or add it with holdfast issuer set", header.Algorithm, header.KeyID)
	case 1:
		return candidates[0], nil
	}
	return nil, errors.New("several of the issuer's keys could have signed the token; give tokens and keys a kid")
}

// checkClaims checks the claims of a token whose signature is valid.
func checkClaims(c *jwt.Claims, signer *access.Signer) (*access.Claims, error) {
	if !c.Audience.Contains(signer.Audience) {
		return nil, fmt.Errorf("the token's aud claim does not contain the audience %q", signer.Audience)
	}
	if c.Expiry == nil {
		return nil, errors.New("the token lacks an exp claim; signed tokens must expire")
	}
	for _, date := range []*jwt.NumericDate{c.Expiry, c.NotBefore, c.IssuedAt} {
		if date != nil && (*date < 0 || *date > maxDate) {
			return nil, errors.New("the token's exp, nbf or iat claim is out of range; want seconds since 1970")
		}
	}

	// A missing date becomes the zero time, which precedes all others.
	notBefore := access.TimeOf(c.NotBefore.Time().Add(-clockSkew))
	issuedAt := access.TimeOf(c.IssuedAt.Time().Add(-clockSkew))
	return access.NewClaims(signer, c.Subject, max(notBefore, issuedAt), access.TimeOf(c.Expiry.Time()))
}

func (i *issuer) countUnknownKey() {
	i.unknown.Lock()
	defer i.unknown.Unlock()

	if time.Since(i.unknown.lastAt) >= unknownKeyWindow {
		i.unknown.tokens = 0
	}
	i.unknown.tokens++
	i.unknown.lastAt = time.Now()
}

// UnknownKeys counts, by issuer, the recent tokens that named an unknown key. Changing an issuer resets its count.
func (v *Verifier) UnknownKeys() map[string]int64 {
	counts := map[string]int64{}
	for name, i := range v.issuers {
		i.unknown.Lock()
		if time.Since(i.unknown.lastAt) < unknownKeyWindow {
			counts[name] = i.unknown.tokens
		}
		i.unknown.Unlock()
	}
	return counts
}
