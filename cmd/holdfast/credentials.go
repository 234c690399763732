package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// tokenVariable is the environment variable with the text of a token. There is no such flag, because
// other users of the machine can see a command's flags.
const tokenVariable = "HOLDFAST_TOKEN"

// credentialFlags say who the user of a client command is. newCredentials finds them by their tag.
type credentialFlags struct {
	CertsDir  directory `placeholder:"DIR" credentials:"certificates" help:"Directory with ca.crt, for servers with certificates. The command shows client.crt, if the directory has it."`
	TokenFile directory `placeholder:"FILE" credentials:"token" computed:"HOLDFAST_TOKEN" help:"File with the token to send, for servers with certificates. Without it, the token in HOLDFAST_TOKEN is sent."`
}

// credentials are what a command checks servers with, and what it shows them.
type credentials struct {
	certificates *certs.Store  // nil if the servers have no certificates
	token        *client.Token // nil if the user has no token
	// http has no timeout of its own: every request has a context with one.
	http *http.Client
	// transport replaces the connections of clients; nil: each has its own.
	transport http.RoundTripper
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
	c := &credentials{certificates: certificates, token: token, transport: transport, http: &http.Client{
		Transport:     connections,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // another server would get the token
	}}
	if token != nil {
		c.http.Transport = token.Transport(connections)
	}
	return c
}

// newCredentials returns the credentials of the selected command. Commands that are no clients have none.
// closeAll releases them.
func newCredentials(command *kong.Context, transport http.RoundTripper) (c *credentials, closeAll func(), err error) {
	paths := map[string]string{}
	for _, flag := range command.Flags() {
		if path, ok := command.FlagValue(flag).(directory); ok && flag.Tag.Has("credentials") {
			paths[flag.Tag.Get("credentials")] = string(path)
		}
	}
	file, isClient := paths["token"]
	if !isClient {
		return credentialsWith(nil, nil, nil), func() {}, nil
	}
	token, err := newToken(file)
	if err != nil {
		return nil, nil, err
	}
	dir := paths["certificates"]
	if dir == "" {
		return credentialsWith(nil, token, transport), func() {}, nil
	}
	certificates, err := certs.Open(certs.Config{Dir: dir, Role: certs.Client})
	if err != nil {
		return nil, nil, fmt.Errorf("--certs-dir: %w", err)
	}
	return credentialsWith(certificates, token, nil), certificates.Close, nil
}

// newToken returns the token in a file, or that of the environment, or nil.
func newToken(file string) (*client.Token, error) {
	name, token := "--token-file", client.TokenFile(file)
	if file == "" {
		text := os.Getenv(tokenVariable)
		if text == "" {
			return nil, nil
		}
		name, token = tokenVariable, client.NewToken(text)
	}
	if err := token.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return token, nil
}

// credentialsOf returns the credentials that runCommand has added to the context.
func credentialsOf(ctx context.Context) *credentials {
	if c, ok := ctx.Value(credentialsKey{}).(*credentials); ok {
		return c
	}
	return credentialsWith(nil, nil, nil)
}

// scheme returns how servers are called whose address has no scheme.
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

// sameScheme returns the address of another server of the cluster, with the scheme of the servers that
// the command was given.
func (f serverFlags) sameScheme(addr string) string {
	if len(f.Server) > 0 && strings.HasPrefix(f.Server[0], "https://") {
		return "https://" + addr
	}
	return addr
}
