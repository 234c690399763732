package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

type tokenCommand struct {
	Create tokenCreateCommand `cmd:"" help:"Create a bearer token, and print it."`
	List   tokenListCommand   `cmd:"" help:"List the tokens without their secrets."`
	Revoke tokenRevokeCommand `cmd:"" help:"Revoke a token."`
}

type tokenCreateCommand struct {
	serverFlags
	Role string        `required:"" env:"-" placeholder:"ROLE" help:"Role of the token. holdfast role list shows all."`
	TTL  time.Duration `name:"ttl" env:"-" placeholder:"DURATION" computed:"no expiry" limit:"1s to 10 years" help:"Time after which the token expires, such as 30d or 12h."`
}

// Run creates the token. Its secret is made here, and the cluster gets only the hash.
func (c *tokenCreateCommand) Run(ctx context.Context, t *terminal) error {
	var random access.TokenRandomness
	_, _ = rand.Read(random[:]) // Read never fails
	token, text := access.NewToken(random)
	body := map[string]any{"id": token.ID, "secret_sha256": token.Secret, "role": c.Role}
	if c.TTL != 0 {
		body["ttl"] = c.TTL.String()
	}
	done, err := adminFlags{serverFlags: c.serverFlags}.applyPolicyChange(ctx, t, "/v1/tokens", body)
	if exitCodeOf(err) == exitOutcomeUnknown { // a retried command would make another token
		return exitError{fmt.Errorf("outcome unknown: token %s may have been created. Its secret is lost: revoke it if holdfast token list shows it, and create another", token.ID), exitOutcomeUnknown}
	}
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, map[string]any{"id": token.ID, "token": text, "role": c.Role, "missing_nodes": done.MissingNodes})
	}
	fmt.Fprintf(t.err, "Token %s with the role %s. Store it now: it cannot be shown again.\n", token.ID, c.Role)
	_, err = fmt.Fprintln(t.out, text)
	return err
}

type tokenRevokeCommand struct {
	adminFlags
	ID string `arg:"" help:"ID of the token: the part between the first and the second underscore."`
}

// Run revokes the token. It also accepts the whole token, whose secret is not sent.
func (c *tokenRevokeCommand) Run(ctx context.Context, t *terminal) error {
	if strings.Count(c.ID, "_") > 2 { // TokenID would take all further tokens for the secret of the first
		return usageError(errors.New("the argument is not one token; give one token or its ID, and repeat the command for others"))
	}
	id := access.TokenID(c.ID)
	return c.changePolicy(ctx, t, "/v1/tokens/"+url.PathEscape(id)+"/revoke", nil, fmt.Sprintf("Token %s is revoked.", id))
}

type tokenListCommand struct{ serverFlags }

// Run lists the tokens.
func (c *tokenListCommand) Run(ctx context.Context, t *terminal) error {
	var list struct {
		Tokens []struct {
			ID        string    `json:"id"`
			Role      string    `json:"role"`
			CreatedAt time.Time `json:"created_at,omitzero"`
			ExpiresAt time.Time `json:"expires_at,omitzero"`
		} `json:"tokens"`
	}
	if err := c.getFromCoordinators(ctx, "/v1/tokens", &list); err != nil {
		return err
	}
	rows := table{{"TOKEN", "ROLE", "CREATED", "EXPIRES"}}
	for _, k := range list.Tokens {
		expires := "never"
		if !k.ExpiresAt.IsZero() {
			expires = k.ExpiresAt.UTC().Format(time.DateTime)
		}
		rows.add(k.ID, k.Role, k.CreatedAt.UTC().Format(time.DateTime), expires)
	}
	return c.printTable(t, list, rows)
}
