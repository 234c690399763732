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
	"maps"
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
	errNotAKeySet = errors.New(`want a JSON Web Key Set, {"keys":[...]}, which a provider publishes at its jwks_uri`)
	errSecretKey  = errors.New("the key set contains a private or symmetric key; want public keys only")
	errNoKeys     = fmt.Errorf("the key set contains no signing key for ES256, EdDSA, or RS256 with %d to %d bits",
		minRSABits, maxRSABits)
)

// maxSkippedKeys limits KeySet.Skipped, whose text comes from the provider.
const maxSkippedKeys = 32

// KeySet is a parsed JSON Web Key Set.
type KeySet struct {
	Keys    []access.PublicKey // the usable keys, in a canonical form and order
	Skipped []string           // a warning for each other key
}

// ParseKeys parses a JSON Web Key Set. It skips the keys that it cannot use, as RFC 7517 demands, because providers
// often publish keys for other algorithms and purposes in the same set.
func ParseKeys(text []byte) (KeySet, error) {
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &document); err != nil || document.Keys == nil {
		return KeySet{}, errNotAKeySet
	}

	var set KeySet
	for i, raw := range document.Keys {
		switch key, err := parseKey(raw); {
		case err == nil:
			set.Keys = append(set.Keys, key)
		case errors.Is(err, errSecretKey):
			return KeySet{}, err
		case len(set.Skipped) < maxSkippedKeys:
			set.Skipped = append(set.Skipped, fmt.Sprintf("key %d with the ID %.80q is skipped: %v", i+1, key.ID, err))
		}
	}
	if len(set.Keys) == 0 {
		if len(set.Skipped) > 0 {
			return KeySet{}, fmt.Errorf("%w; %s", errNoKeys, set.Skipped[0])
		}
		return KeySet{}, errNoKeys
	}

	slices.SortFunc(set.Keys, func(a, b access.PublicKey) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.JWK, b.JWK))
	})
	set.Keys = slices.Compact(set.Keys)
	return set, nil
}

// parseKey binds a public key to its only algorithm. After an error, the result contains at most the key's ID.
func parseKey(jwk []byte) (parsed access.PublicKey, _ error) {
	var members map[string]any
	if err := json.Unmarshal(jwk, &members); err != nil {
		return parsed, errors.New("it is not a JSON object")
	}
	parsed.ID, _ = members["kid"].(string)

	// Verification never uses a key's certificates, and some providers publish certificates that crypto/x509 rejects,
	// such as those with a negative serial number.
	maps.DeleteFunc(members, func(name string, _ any) bool { return strings.HasPrefix(name, "x5") })
	jwk, _ = json.Marshal(members) // the members came from JSON

	var key jose.JSONWebKey
	if err := key.UnmarshalJSON(jwk); err != nil {
		return parsed, fmt.Errorf("it cannot be parsed: %.120q", err.Error())
	}

	algorithm := string(algorithmOf(key.Key))
	switch {
	case !key.IsPublic():
		return parsed, errSecretKey
	case !allowsVerifying(jwk):
		return parsed, errors.New("it is not meant for signatures")
	case algorithm == "":
		return parsed, errors.New("its curve or size is not supported")
	case key.Algorithm != "" && key.Algorithm != algorithm:
		return parsed, fmt.Errorf("its algorithm is %.20q instead of %s", key.Algorithm, algorithm)
	case len(key.KeyID) > access.MaxNameSize:
		return parsed, fmt.Errorf("its ID is longer than %d bytes", access.MaxNameSize)
	}

	text, err := jose.JSONWebKey{Key: key.Key, KeyID: key.KeyID, Algorithm: algorithm}.MarshalJSON()
	parsed.JWK = string(text)
	return parsed, err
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
	}{Use: "sig"}

	err := json.Unmarshal(jwk, &purpose)
	isUnrestricted := len(purpose.Operations) == 0 // .NET writes an empty list for a key without restrictions
	return err == nil && purpose.Use == "sig" && (isUnrestricted || slices.Contains(purpose.Operations, "verify"))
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
