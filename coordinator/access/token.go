package access

import (
	"crypto/sha256"
	"encoding/base32"
	"regexp"
	"strings"
)

const (
	tokenPrefix = "hf_"
	maxTokenID  = 16
	idBytes     = 5
	secretBytes = 20 // a secret has 160 bits
)

// TokenRandomness is the random input of NewToken.
type TokenRandomness [idBytes + secretBytes]byte

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewToken returns a new token with its text, hf_ID_SECRET. Only the text has the secret. Set the role,
// and the times if there are any.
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
	return id != "" && len(id) <= maxTokenID && !strings.ContainsFunc(id, func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
}

// TokenID returns the ID of a token that is named by its ID or by its whole text.
func TokenID(text string) string {
	rest, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	if !hasPrefix {
		return text
	}
	id, _, _ := strings.Cut(rest, "_")
	return id
}

// TokenSubject returns whose token a text claims to be, as in "token/k3j9x2". It returns "" for any other text.
func TokenSubject(text string) string {
	id, _, ok := parseToken(text)
	if !ok {
		return ""
	}
	return "token/" + id
}

var tokenSecrets = regexp.MustCompile(`(` + tokenPrefix + `[^_/]*_)[^/]+`)

// HideSecrets returns a text, such as a path, without the secrets of the tokens in it.
func HideSecrets(text string) string {
	if !strings.Contains(text, tokenPrefix) {
		return text
	}
	return tokenSecrets.ReplaceAllString(text, "$1...")
}
