package access

import (
	"crypto/sha256"
	"encoding/base32"
	"regexp"
	"strings"
)

const (
	tokenPrefix      = "hf_"
	maxTokenIDLength = 16 // the length of the longest ID
	idBytes          = 5  // the random bytes in a generated ID
	secretBytes      = 20 // the random bytes in a secret: 160 bits
)

// TokenRandomness is the random input of NewToken.
type TokenRandomness [idBytes + secretBytes]byte

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewToken returns a new token and its text, hf_ID_SECRET. Only the text contains the secret. The caller fills in
// the role and, if needed, the times.
func NewToken(random TokenRandomness) (t Token, text string) {
	id := tokenEncoding.EncodeToString(random[:idBytes])
	secret := tokenEncoding.EncodeToString(random[idBytes:])
	return Token{ID: id, Secret: sha256.Sum256([]byte(secret))}, tokenPrefix + id + "_" + secret
}

// parseToken splits the text of a token.
func parseToken(text string) (id, secret string, ok bool) {
	rest, ok := strings.CutPrefix(text, tokenPrefix)
	if !ok {
		return "", "", false
	}
	id, secret, ok = strings.Cut(rest, "_")
	return id, secret, ok && isValidTokenID(id) && secret != ""
}

func isValidTokenID(id string) bool {
	return id != "" && len(id) <= maxTokenIDLength && consistsOf(id, isLowerOrDigit)
}

// TokenID returns the ID of a token, given either that ID or the token's whole text.
func TokenID(text string) string {
	rest, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	if !hasPrefix {
		return text
	}
	id, _, _ := strings.Cut(rest, "_")
	return id
}

// TokenSubject returns the subject that the text of a token claims, such as "token/k3j9x2", without verifying the
// secret. It returns "" if the text is not a token.
func TokenSubject(text string) string {
	id, _, ok := parseToken(text)
	if !ok {
		return ""
	}
	return tokenSubjectPrefix + id
}

// tokenSecrets matches the text of a token. Its group is the part before the secret.
var tokenSecrets = regexp.MustCompile(`(` + tokenPrefix + `[^_/]*_)[^/]+`)

// HideSecrets redacts the secrets of any tokens in a text, such as a URL path.
func HideSecrets(text string) string {
	if !strings.Contains(text, tokenPrefix) {
		return text
	}
	return tokenSecrets.ReplaceAllString(text, "$1...")
}
