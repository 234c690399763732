package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// tokenVariable is the environment variable with the text of a token. There is no such flag, because
// other users of the machine can see a command's flags.
const tokenVariable = "HOLDFAST_TOKEN"

// credentialFlags say who the user of a client command is.
type credentialFlags struct {
	Cluster   string    `placeholder:"NAME" computed:"the user's only cluster, or this machine's" help:"Cluster of holdfast bundle. It supplies --server and --certs-dir."`
	CertsDir  directory `placeholder:"DIR" help:"Directory with ca.crt, for servers with certificates. The command presents client.crt, if the directory has it."`
	TokenFile directory `placeholder:"FILE" computed:"HOLDFAST_TOKEN" help:"File with the token to send, for servers with certificates. Without it, the token in HOLDFAST_TOKEN is sent."`
}

func (f credentialFlags) credentialOptions() credentialFlags { return f }

// credentials let a command verify servers and authenticate to them.
type credentials struct {
	certificates *certs.Store  // nil if the servers have no certificates
	token        *client.Token // nil if the user has no token
	// http has no timeout of its own: every request has a context with one.
	http *http.Client
	// transport replaces the connections of clients; nil: each has its own.
	transport   http.RoundTripper
	connections http.RoundTripper // the transport of http, without the token
}

type credentialsKey struct{}

// credentialsWith returns credentials. All parts may be nil. With certificates, transport must be nil.
func credentialsWith(certificates *certs.Store, token *client.Token, transport http.RoundTripper) *credentials {
	connections := transport
	if certificates != nil {
		connections = &http.Transport{DisableKeepAlives: true, DialTLSContext: certificates.DialHTTP}
	} else if transport == nil {
		connections = &http.Transport{DisableKeepAlives: true, DialContext: resolver.Dial}
	}
	c := &credentials{certificates: certificates, token: token, transport: transport, connections: connections, http: &http.Client{
		Transport:     connections,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // keep the token private
	}}
	if token != nil {
		c.http.Transport = token.Transport(connections)
	}
	return c
}

// keepAlive returns the same credentials for a command with many requests. Their connections stay open until
// release is called.
func (c *credentials) keepAlive() (_ *credentials, release func()) {
	kept := credentialsWith(c.certificates, c.token, c.transport)
	if own, ok := kept.connections.(*http.Transport); ok && c.transport == nil {
		own.DisableKeepAlives = false
		own.MaxIdleConnsPerHost = 64
		return kept, own.CloseIdleConnections
	}
	return kept, func() {}
}

// openCredentials reads the token, and the certificates of identity. The caller closes the credentials.
func (f credentialFlags) openCredentials(transport http.RoundTripper, identity certs.Config) (*credentials, error) {
	token, err := newToken(string(f.TokenFile))
	if err != nil {
		return nil, err
	}
	if identity.Dir == "" {
		return credentialsWith(nil, token, transport), nil
	}
	certificates, err := certs.Open(identity)
	if err != nil {
		return nil, fmt.Errorf("--certs-dir: %w", err)
	}
	return credentialsWith(certificates, token, nil), nil
}

func (c *credentials) close() {
	if c.certificates != nil {
		c.certificates.Close()
	}
}

// newToken returns the token in a file, or that of the environment, or nil.
func newToken(file string) (*client.Token, error) {
	name := "--token-file"
	token := client.TokenFile(file)
	if file == "" {
		text := os.Getenv(tokenVariable)
		if text == "" {
			return nil, nil
		}
		name = tokenVariable
		token = client.NewToken(text)
	}
	if err := token.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return token, nil
}

// credentialsOf returns the credentials that runParsed has added to the context.
func credentialsOf(ctx context.Context) *credentials {
	if c, ok := ctx.Value(credentialsKey{}).(*credentials); ok {
		return c
	}
	return credentialsWith(nil, nil, nil)
}

// scheme returns the URL scheme for addresses that have none.
func (c *credentials) scheme() string {
	if c.certificates != nil {
		return "https"
	}
	return "http"
}

// do sends a request.
func (c *credentials) do(r *http.Request) (*http.Response, error) {
	resp, err := c.http.Do(r)
	if errors.Is(err, client.ErrTokenNotSent) {
		return nil, err
	}
	return resp, certs.ExplainHTTP(err)
}
