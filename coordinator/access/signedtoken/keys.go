// Package signedtoken verifies JSON Web Tokens against the issuers of an RBAC policy, following RFC 8725. It also
// reads the issuers' key sets for the coordinators, and signs tokens for development. Verification never uses the
// network, nor a key that the token itself supplies. DESIGN.md explains how the parts fit together.
//
// This package is not a supported API: it may change in any release.
package signedtoken

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// Smaller RSA keys are insecure, while larger ones make forged tokens expensive to reject.
const (
	minRSABits = 2048
	maxRSABits = 4096
)

// algorithms omits HMAC, which would give every node and backup a secret that can sign tokens.
var algorithms = []jose.SignatureAlgorithm{jose.ES256, jose.EdDSA, jose.RS256}

var (
	errSecretKey = errors.New("the key set contains a private or symmetric key; want public keys only")
	errNoKeys    = fmt.Errorf("the key set contains no signing key for ES256, EdDSA, or RS256 with %d to %d bits",
		minRSABits, maxRSABits)
)

// ParseKeys returns the usable keys of a JSON Web Key Set, in a canonical form and order. It skips keys for other
// algorithms and purposes, which providers often publish in the same set.
func ParseKeys(text []byte) ([]access.PublicKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil || set.Keys == nil {
		return nil, errors.New(`want a JSON Web Key Set, {"keys":[...]}, which a provider publishes at its jwks_uri`)
	}

	var keys []access.PublicKey
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if err := key.UnmarshalJSON(raw); err != nil {
			continue // RFC 7517 tells readers to ignore the keys that they do not understand
		}
		if !key.IsPublic() {
			return nil, errSecretKey
		}
		if canonical, ok := canonicalKey(&key); ok && allowsVerifying(raw) {
			keys = append(keys, canonical)
		}
	}
	if len(keys) == 0 {
		return nil, errNoKeys
	}

	slices.SortFunc(keys, func(a, b access.PublicKey) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.JWK, b.JWK))
	})
	return slices.Compact(keys), nil
}

// FormatKeys returns the JSON Web Key Set from which ParseKeys reads the same keys.
func FormatKeys(keys []access.PublicKey) string {
	texts := make([]string, len(keys))
	for i, key := range keys {
		texts[i] = key.JWK
	}
	return `{"keys":[` + strings.Join(texts, ",") + `]}`
}

// allowsVerifying reports whether a key's declared purpose, if any, includes the verification of signatures.
func allowsVerifying(jwk []byte) bool {
	purpose := struct {
		Use        string   `json:"use"`
		Operations []string `json:"key_ops"`
	}{Use: "sig", Operations: []string{"verify"}}

	err := json.Unmarshal(jwk, &purpose)
	return err == nil && purpose.Use == "sig" && slices.Contains(purpose.Operations, "verify")
}

// canonicalKey binds a public key to its only algorithm, and drops its certificates. ok is false if it is unusable.
func canonicalKey(key *jose.JSONWebKey) (_ access.PublicKey, ok bool) {
	algorithm := string(algorithmOf(key.Key))
	isForOther := key.Algorithm != "" && key.Algorithm != algorithm
	if algorithm == "" || isForOther || len(key.KeyID) > access.MaxNameSize {
		return access.PublicKey{}, false
	}

	text, err := jose.JSONWebKey{Key: key.Key, KeyID: key.KeyID, Algorithm: algorithm}.MarshalJSON()
	return access.PublicKey{ID: key.KeyID, JWK: string(text)}, err == nil
}

// algorithmOf returns the algorithm for a public key, or "" if the key is not supported.
func algorithmOf(public any) jose.SignatureAlgorithm {
	switch key := public.(type) {
	case ed25519.PublicKey:
		return jose.EdDSA
	case *ecdsa.PublicKey:
		if key.Curve == elliptic.P256() {
			return jose.ES256
		}
	case *rsa.PublicKey:
		if bits := key.N.BitLen(); minRSABits <= bits && bits <= maxRSABits {
			return jose.RS256
		}
	}
	return ""
}
