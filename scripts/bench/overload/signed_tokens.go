package main

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
)

const (
	issuerName = "overload"
	// signInsPerClient makes a burst overflow the table of rate limits, and a small node's cache of tokens.
	signInsPerClient = 100
)

// createIssuer adds an issuer whose role has rate limits.
func (t *target) createIssuer(ctx context.Context) (err error) {
	if t.issuerKey, err = signedtoken.GenerateKey(); err != nil {
		return err
	}
	keys := filepath.Join(t.Options.Dir, "jwks.json")
	if err := os.WriteFile(keys, []byte(t.issuerKey.KeySet()), 0o600); err != nil {
		return err
	}

	const grant = "--grant=read,write:users/$sub/"
	if _, err := t.run(ctx, "role", "set", "web", grant, "--request-rate=50", "--write-rate=1MiB"); err != nil {
		return err
	}
	_, err = t.run(ctx, "issuer", "set", issuerName, "--audience=holdfast", "--role=web", "--keys", keys)
	return err
}

// signedAttacks returns the attacks with signed tokens.
func signedAttacks(t *target) (attacks []*attack) {
	add := func(name string, send func(context.Context, *httpClient, bool) (string, error)) *attack {
		a := &attack{name: "signed tokens: " + name, connect: func(ctx context.Context, number int) (client, error) {
			c, err := t.connectHTTP(ctx, t.node(number).HTTP, number, number%5 == 0)
			return &signedClient{httpClient{httpConn: c, stallsUpload: number%7 < 3}, send}, err
		}}
		attacks = append(attacks, a)
		return a
	}

	add("new subjects", t.signInMany)
	add("over the rate limits", t.writeAsOneSubject)
	add("forged", t.sendForged)
	add("flood of forged ones", t.sendForged).isFlood = true
	return attacks
}

// signedClient chooses its own tokens and requests.
type signedClient struct {
	httpClient
	run func(ctx context.Context, c *httpClient, stalls bool) (string, error)
}

func (c *signedClient) send(ctx context.Context, stalls bool) (string, error) {
	return c.run(ctx, &c.httpClient, stalls)
}

func (t *target) sign(subject string) (string, error) {
	return t.issuerKey.Sign(issuerName, "holdfast", subject, time.Now().Add(time.Hour))
}

// signInMany sends each request as a new subject, whose encoded name is nearly as long as possible.
func (t *target) signInMany(ctx context.Context, c *httpClient, stalls bool) (status string, err error) {
	for range signInsPerClient {
		subject := rand.Text()
		subject += strings.Repeat("/", access.MaxNameSize-len(subject))
		if c.token, err = t.sign(subject); err != nil {
			return "", err
		}

		key := "users/" + access.EncodeSubject(subject) + "/missing"
		c.request = httpRequest{method: http.MethodGet, path: "/v1/kv/" + url.PathEscape(key)}
		if status, err = c.send(ctx, stalls); err != nil || status != "404" || stalls {
			break
		}
	}
	return status, err
}

// writeAsOneSubject sends the largest value. All clients share one allowance, so most are rejected.
func (t *target) writeAsOneSubject(ctx context.Context, c *httpClient, stalls bool) (_ string, err error) {
	if c.token, err = t.sign("ada"); err != nil {
		return "", err
	}
	c.request = httpRequest{method: http.MethodPut, path: "/v1/kv/users/ada/large", body: quotes}
	return c.send(ctx, stalls)
}

// sendForged sends a token of nearly the largest size, with the signature of another one.
func (t *target) sendForged(ctx context.Context, c *httpClient, stalls bool) (string, error) {
	long, err := t.sign(strings.Repeat("x", signedtoken.MaxSize*2/3))
	if err != nil {
		return "", err
	}
	other, err := t.sign("ada")
	if err != nil {
		return "", err
	}

	c.token = long[:strings.LastIndex(long, ".")] + other[strings.LastIndex(other, "."):]
	c.request = httpRequest{method: http.MethodGet, path: "/v1/kv/users/ada/large"}
	status, err := c.send(ctx, stalls)
	if status == "401" { // the tally treats a plain 401 as a failure
		status = "forgery rejected"
	}
	return status, err
}
