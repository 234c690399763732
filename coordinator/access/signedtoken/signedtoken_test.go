package signedtoken

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func keySet(keys ...jose.JSONWebKey) []byte {
	return must(json.Marshal(jose.JSONWebKeySet{Keys: keys}))
}

// wantError checks that err contains a text, or is nil if the text is empty.
func wantError(t *testing.T, name string, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("%s: got %v, want %q", name, err, text)
	}
}

func TestVerify(t *testing.T) {
	t.Parallel()
	ec := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	foreign := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	ed := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	rs := must(rsa.GenerateKey(rand.Reader, minRSABits))

	keys := must(ParseKeys(keySet(
		jose.JSONWebKey{KeyID: "ec", Key: ec.Public()},
		jose.JSONWebKey{KeyID: "ec2", Key: ec.Public()},
		jose.JSONWebKey{KeyID: "ed", Key: ed.Public()},
		jose.JSONWebKey{KeyID: "rs", Key: rs.Public()},
	))).Keys

	foreignKeys := must(ParseKeys(keySet(jose.JSONWebKey{KeyID: "ec", Key: foreign.Public()}))).Keys
	policy := &access.Policy{Issuers: []access.Issuer{
		{Name: "other", Audience: "hf", Role: "other", Keys: foreignKeys},
		{Name: "shop", Audience: "hf", Role: "web", Keys: keys},
	}}
	verifier := NewVerifier(policy.Issuers, nil)

	const now = 1000_000
	const valid = `{"iss":"shop","aud":"hf","sub":"ada","exp":1001}`
	type header = map[jose.HeaderKey]any
	sign := func(algorithm jose.SignatureAlgorithm, key any, h header, claims string) string {
		signer := must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, &jose.SignerOptions{ExtraHeaders: h}))
		return must(must(signer.Sign([]byte(claims))).CompactSerialize())
	}
	withHeader := func(h header) string { return sign(jose.ES256, ec, h, valid) }
	replacing := func(old, new string) string {
		return sign(jose.ES256, ec, header{"kid": "ec"}, strings.Replace(valid, old, new, 1))
	}

	good := replacing("", "")
	parts := strings.Split(good, ".")
	ownKey := header{"kid": "ec", "jwk": jose.JSONWebKey{Key: foreign.Public()}}

	for name, test := range map[string]struct{ token, want string }{
		"ES256":               {good, ""},
		"EdDSA without kid":   {sign(jose.EdDSA, ed, nil, valid), ""},
		"RS256":               {sign(jose.RS256, rs, header{"kid": "rs", "typ": "application/at+JWT"}, valid), ""},
		"several audiences":   {replacing(`"hf"`, `["x","hf"]`), ""},
		"clock skew":          {replacing(`}`, `,"nbf":1060,"iat":1060}`), ""},
		"claim in upper case": {replacing(`}`, `,"SUB":"bob"}`), ""},

		"none":                {strictBase64.EncodeToString([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".", "algorithm"},
		"HMAC":                {sign(jose.HS256, []byte(keys[0].JWK), header{"kid": "ec"}, valid), "algorithm"},
		"PS256":               {sign(jose.PS256, rs, header{"kid": "rs"}, valid), "algorithm"},
		"key in the header":   {sign(jose.ES256, foreign, ownKey, valid), "signature does not match"},
		"another issuer":      {replacing("shop", "other"), "signature does not match"},
		"no signature":        {parts[0] + "." + parts[1] + ".", "signature does not match"},
		"key of another type": {withHeader(header{"kid": "rs"}), "no ES256 key"},
		"unknown kid":         {withHeader(header{"kid": "new"}), `kid "new"`},
		"ambiguous key":       {withHeader(nil), "several"},
		"logout token":        {withHeader(header{"kid": "ec", "typ": "logout+jwt"}), "typ"},
		"extension":           {withHeader(header{"kid": "ec", "crit": []string{"x"}}), "crit"},
		"line break":          {good[:5] + "\n" + good[5:], "not a signed JWT"},
		"spare bits":          {good[:len(good)-1] + string(good[len(good)-1]+1), "not a signed JWT"},
		"five parts":          {good + "..", "not a signed JWT"},
		"too long":            {good + strings.Repeat("A", MaxSize), "bytes long"},

		"unknown issuer":  {replacing("shop", "shop/"), "iss claim"},
		"wrong audience":  {replacing("hf", "x"), "aud claim"},
		"no audience":     {replacing("aud", "x"), "aud claim"},
		"no expiry":       {replacing("exp", "x"), "lacks an exp"},
		"expired":         {replacing("1001", "1000"), "has expired"},
		"expiry zero":     {replacing("1001", "0"), "has expired"},
		"milliseconds":    {replacing("1001", "1800000000000"), "want seconds"},
		"early":           {replacing(`}`, `,"nbf":1061}`), "not valid yet"},
		"issued later":    {replacing(`}`, `,"iat":1061}`), "not valid yet"},
		"no subject":      {replacing("sub", "x"), "sub claim"},
		"long subject":    {replacing("ada", strings.Repeat("a", 256)), "sub claim"},
		"lone surrogate":  {replacing("ada", `\ud800`), "sub claim"},
		"numeric subject": {replacing(`"ada"`, "1"), "malformed"},
		"two subjects":    {replacing(`}`, `,"sub":"bob"}`), "malformed"},
	} {
		claims, err := verifier.Verify(test.token)
		if err == nil {
			_, err = policy.AuthenticateClaims(claims, now)
		}
		wantError(t, name, err, test.want)
		if err == nil && claims.Name() != "subject/web/ada" {
			t.Errorf("%s: got %s, want subject/web/ada", name, claims.Name())
		}
	}

	if got := NewVerifier(policy.Issuers, verifier).UnknownKeys(); len(got) != 1 || got["shop"] != 2 {
		t.Errorf("unknown keys: got %v, want 2 for shop", got)
	}
}

// FuzzVerify changes a token under its signature, which must invalidate it.
func FuzzVerify(f *testing.F) {
	key := must(GenerateKey())
	verifier := NewVerifier([]access.Issuer{{Name: "shop", Audience: "hf", Keys: []access.PublicKey{key.Public}}}, nil)
	genuine := must(key.Sign("shop", "hf", "ada", time.Unix(1000, 0)))
	parts := strings.Split(genuine, ".")
	claims := must(strictBase64.DecodeString(parts[1]))
	f.Add(must(strictBase64.DecodeString(parts[0])), claims)
	f.Add([]byte(`{"alg":"ES256","x5c":[],"jwk":`+key.Public.JWK+`}`), claims)
	f.Add([]byte("null"), []byte("null"))

	f.Fuzz(func(t *testing.T, header, claims []byte) {
		token := strictBase64.EncodeToString(header) + "." + strictBase64.EncodeToString(claims) + "." + parts[2]
		if _, err := verifier.Verify(token); (err == nil) != (token == genuine) {
			t.Errorf("%s %s: got %v", header, claims, err)
		}
	})
}

// FuzzParseKeys checks that the canonical form is stable, on which restoring a backup relies.
func FuzzParseKeys(f *testing.F) {
	f.Add([]byte(must(GenerateKey()).KeySet()))
	f.Add(keySet(jose.JSONWebKey{Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public()}))
	f.Add([]byte(`{"keys":[null,{"kty":"RSA","n":"AQAB","e":"AQAB"}]}`))

	f.Fuzz(func(t *testing.T, text []byte) {
		set, err := ParseKeys(text)
		if err != nil {
			return
		}
		if again, err := ParseKeys([]byte(FormatKeys(set.Keys))); !slices.Equal(again.Keys, set.Keys) {
			t.Errorf("got %v, %v, want %v", again, err, set.Keys)
		}
	})
}

func TestParseKeys(t *testing.T) {
	t.Parallel()
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	a := jose.JSONWebKey{KeyID: "a", Key: private.Public()}
	b := jose.JSONWebKey{KeyID: "b", Key: private.Public()}
	unusable := []jose.JSONWebKey{
		{Key: private.Public(), Use: "enc"},
		{Key: private.Public(), Algorithm: "ECDH-ES"},
		{Key: must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader)).Public()},
		{Key: must(rsa.GenerateKey(rand.Reader, 1024)).Public()},
	}

	want := must(ParseKeys(keySet(a, b))).Keys
	for _, text := range [][]byte{keySet(append(unusable, b, a, b)...), []byte(FormatKeys(want))} {
		if got, err := ParseKeys(text); !slices.Equal(got.Keys, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}

	for text, want := range map[string]string{
		`{"jwks_uri":"x"}`:                                        "want a JSON Web Key Set",
		string(keySet(unusable...)):                               "no signing key",
		string(keySet(a, jose.JSONWebKey{Key: private})):          "public keys only",
		string(keySet(a, jose.JSONWebKey{Key: []byte("secret")})): "public keys only",
	} {
		_, err := ParseKeys([]byte(text))
		wantError(t, text, err, want)
	}
}

func TestParseKeysIgnoresCertificatesAndReportsSkippedKeys(t *testing.T) {
	t.Parallel()
	public := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)).Public()
	usable := string(must(jose.JSONWebKey{Key: public}.MarshalJSON()))
	with := func(members string) string { return `{"kid":"k",` + members + "," + usable[1:] }

	for jwk, want := range map[string]string{
		with(`"x5c":["AAAA"],"x5t":"?","x5t#S256":"?","x5u":":"`): "",
		with(`"key_ops":[]`):          "",
		with(`"key_ops":null`):        "",
		with(`"key_ops":["encrypt"]`): "not meant for signatures",

		with(`"use":"enc"`):                   `key 2 with the ID "k" is skipped: it is not meant for signatures`,
		with(`"alg":"ECDH-ES"`):               `"ECDH-ES" instead of ES256`,
		`{"kty":"RSA","n":"AQAB","e":"AQAB"}`: "size is not supported",
		`{"kid":"k","kty":"new"}`:             `"k" is skipped: it cannot be parsed`,
		`1`:                                   "not a JSON object",
	} {
		set := must(ParseKeys([]byte(`{"keys":[` + usable + "," + jwk + "]}")))
		isAccepted := len(set.Keys) == 2 && len(set.Skipped) == 0
		if isAccepted != (want == "") || !strings.Contains(fmt.Sprint(set.Skipped), want) {
			t.Errorf("%s: got %v, want the warning %q", jwk, set, want)
		}
	}
}

func TestFetchKeys(t *testing.T) {
	t.Parallel()
	keys := must(GenerateKey()).KeySet()
	mux := http.NewServeMux()
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, keys) })
	mux.HandleFunc("/large", func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, maxResponseSize+1)) })
	mux.Handle("/moved", http.RedirectHandler("/keys", http.StatusFound))
	server := httptest.NewTLSServer(mux)
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))

	for _, test := range []struct{ url, ca, want string }{
		{server.URL + "/keys", ca, ""},
		{server.URL + "/keys", "", "certificate"},
		{server.URL + "/keys", "x", "PEM"},
		{server.URL + "/large", ca, "more than"},
		{server.URL + "/moved", ca, "302"},
		{"http://localhost/keys", ca, "https://"},
		{"https://a:b@localhost/keys", ca, "password"},
	} {
		_, err := FetchKeys(t.Context(), &access.Issuer{KeysURL: test.url, KeysCA: test.ca})
		wantError(t, test.url, err, test.want)
	}
}

func TestCacheEvictsBySize(t *testing.T) {
	t.Parallel()
	short := must(access.NewClaims(&access.Signer{}, "a", 0, 1))
	long := must(access.NewClaims(&access.Signer{}, strings.Repeat("a", 100), 0, 1))
	cache := NewCache(3 * sizeOf(short))
	for _, token := range []string{"used", "b", "c", "c"} {
		cache.Add(token, short)
	}
	cache.Get("used")
	cache.Add("long", long)

	for token, want := range map[string]bool{"used": true, "b": false, "c": false, "long": true} {
		if _, got := cache.Get(token); got != want {
			t.Errorf("%s is cached: got %t, want %t", token, got, want)
		}
	}
}
