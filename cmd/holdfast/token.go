package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

type tokenCommand struct {
	Create tokenCreateCommand `cmd:"" help:"Create a bearer token, and print it."`
	List   tokenListCommand   `cmd:"" help:"List the tokens without their secrets."`
	Revoke tokenRevokeCommand `cmd:"" help:"Revoke a token."`
	Sign   tokenSignCommand   `cmd:"" help:"Sign a token for holdfast dev --signed-tokens, and print it."`
}

type tokenCreateCommand struct {
	serverFlags
	Role string        `required:"" env:"-" placeholder:"ROLE" help:"Role of the token. See holdfast role list."`
	TTL  time.Duration `name:"ttl" env:"-" placeholder:"DURATION" computed:"no expiry" limit:"1s to 10 years" help:"Time after which the token expires, such as 30d or 12h."`
}

// Run creates a token and prints it.
func (c *tokenCreateCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	token, err := cluster.CreateToken(ctx, c.Role, c.TTL)
	if exitCodeOf(err) == exitOutcomeUnknown { // a retry would not reveal the outcome, but create another token
		return exitErrorf(exitOutcomeUnknown, "outcome unknown: token %s may have been created. "+
			"Its secret is lost: revoke it if holdfast token list shows it, and create another", token.ID)
	}
	if err != nil {
		return err
	}

	t.printPolicyWarnings(&token.RBACPolicyResult)
	if c.JSON {
		return printJSON(t.out, map[string]any{
			"id":            token.ID,
			"token":         token.Text,
			"role":          c.Role,
			"missing_nodes": token.MissingNodes,
		})
	}
	fmt.Fprintf(t.err, "Created token %s with role %s. Store it now: it cannot be shown again.\n", token.ID, c.Role)
	_, err = fmt.Fprintln(t.out, token.Text)
	return err
}

type tokenSignCommand struct {
	Subject string        `arg:"" help:"Name of the user."`
	Key     string        `required:"" env:"-" placeholder:"FILE" help:"Private key that holdfast dev --signed-tokens created."`
	TTL     time.Duration `name:"ttl" env:"-" placeholder:"DURATION" default:"1h" help:"Time after which the token expires."`
}

// Run prints a signed token, without contacting a cluster.
func (c *tokenSignCommand) Run(t *terminal) error {
	text, err := textfile.ReadPrivateKey(c.Key)
	if err != nil {
		return usageError(fmt.Errorf("--key: %w", err))
	}
	key, err := signedtoken.ParsePrivateKey(text)
	if err != nil {
		// The parser's error describes ASN.1 tags, which would not help someone who picked the wrong file.
		return usageErrorf("--key %s: want the private key that holdfast dev --signed-tokens created "+
			"(PKCS #8 in PEM format, for ES256, EdDSA or RS256)", c.Key)
	}

	token, err := key.Sign(devcluster.IssuerName, devcluster.IssuerAudience, c.Subject, time.Now().Add(c.TTL))
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(t.out, token)
	return err
}

type tokenRevokeCommand struct {
	adminFlags
	ID string `arg:"" help:"ID of the token: the part between the first and the second underscore."`
}

// Run revokes a token, given its ID or its full text.
func (c *tokenRevokeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	// Given several tokens in one argument, the command would silently revoke only the first.
	const underscoresPerToken = 2
	if strings.Count(c.ID, "_") > underscoresPerToken {
		return usageErrorf("the argument is not one token; give one token or its ID, and repeat the command for others")
	}

	result, err := cluster.RevokeToken(ctx, c.ID)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Token %s is revoked.", access.TokenID(c.ID)))
}

type tokenListCommand struct{ serverFlags }

// Run lists the tokens.
func (c *tokenListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	list, err := cluster.Tokens(ctx)
	if err != nil {
		return err
	}

	rows := table{{"TOKEN", "ROLE", "CREATED", "EXPIRES"}}
	for _, token := range list.Tokens {
		expires := "never"
		if token.ExpiresAt != access.Never {
			expires = token.ExpiresAt.UTC().Format(time.DateTime)
		}
		if token.Expired {
			expires += " (expired)"
		}
		rows.add(token.ID, token.Role, token.CreatedAt.UTC().Format(time.DateTime), expires)
	}
	return c.printTable(t, list, rows)
}
