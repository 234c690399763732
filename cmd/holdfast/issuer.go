package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

type issuerCommand struct {
	Set    issuerSetCommand    `cmd:"" help:"Accept the tokens that an issuer signs."`
	List   issuerListCommand   `cmd:"" help:"List the issuers and their keys."`
	Delete issuerDeleteCommand `cmd:"" help:"Stop accepting the tokens of an issuer."`
}

type issuerSetCommand struct {
	adminFlags
	Name     string `arg:"" help:"Name of the issuer, exactly as in the iss claim of its tokens."`
	Audience string `required:"" env:"-" placeholder:"NAME" help:"Value that the aud claim of a token must contain."`
	Role     string `required:"" env:"-" placeholder:"ROLE" help:"Role of all the issuer's subjects. It must have no capability and no other issuer."`
	Keys     string `required:"" env:"-" placeholder:"FILE_OR_URL" help:"JSON Web Key Set with the issuer's public keys. The coordinators refresh an https:// URL every minute."`
	KeysCA   string `name:"keys-ca" env:"-" placeholder:"FILE" computed:"the system CAs of the coordinators" help:"CA certificate with which to verify the server of the --keys URL."`

	Shared []string `env:"-" sep:"none" placeholder:"PREFIX" computed:"none" help:"Confirm that all the issuer's users share the keys of a prefix that the role grants without $$sub. The flag can be repeated."`
}

// Validate is called by kong.
func (c *issuerSetCommand) Validate() error {
	isURL := strings.Contains(c.Keys, "://")
	switch {
	case isURL && !strings.HasPrefix(c.Keys, "https://"):
		return errors.New("--keys: want a file or an https:// URL")
	case !isURL && c.KeysCA != "":
		return errors.New("--keys-ca has no effect unless --keys is a URL")
	}
	return nil
}

// Run creates or replaces the issuer.
func (c *issuerSetCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	issuer := adminjson.SetIssuer{Name: c.Name, Audience: c.Audience, Role: c.Role, Shared: c.Shared}
	if err := c.readKeys(t, &issuer); err != nil {
		return usageError(err)
	}

	before, err := cluster.Issuers(ctx)
	if err != nil {
		return err
	}
	var old access.Issuer
	if i := slices.IndexFunc(before.Issuers, func(i access.Issuer) bool { return i.Name == c.Name }); i >= 0 {
		old = before.Issuers[i]
	}
	if err := c.checkSharing(ctx, t, cluster, old.Role); err != nil {
		return err
	}

	result, err := cluster.SetIssuer(ctx, issuer)
	if err != nil {
		return err
	}

	if issuer.KeysURL != "" && issuer.KeysCA == "" && old.KeysCA != "" {
		fmt.Fprintln(t.err, "Warning: the command replaces the whole issuer, and has dropped the earlier --keys-ca, "+
			"so the coordinators trust their system's CAs for the URL.")
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Tokens of issuer %s have the role %s.", c.Name, c.Role))
}

// checkSharing returns an error if the role would let the issuer's users share keys without --shared. oldRole is the
// role that they have now, or "".
func (c *issuerSetCommand) checkSharing(ctx context.Context, t *terminal, cluster *admin.Client, oldRole string) error {
	list, err := cluster.Roles(ctx)
	if err != nil {
		return err
	}
	role, exists := findRole(list.Roles, c.Role)
	if !exists || role.Capability != access.NoCapability {
		return nil // the coordinators reject such a role, with a better reason
	}

	shared := sharedPrefixes(c.Shared)
	if err := shared.checkGranted(role.Grants); err != nil {
		return err
	}
	held, _ := findRole(list.Roles, oldRole)
	return shared.checkDeclared(t, c.Name, role, held)
}

// readKeys fills in the keys or their URL. It parses a file locally, so that a private key is never sent.
func (c *issuerSetCommand) readKeys(t *terminal, issuer *adminjson.SetIssuer) error {
	if c.KeysCA != "" {
		text, err := textfile.Read(c.KeysCA)
		if err != nil {
			return fmt.Errorf("--keys-ca: %w", err)
		}
		issuer.KeysCA = string(text)
		if strings.Contains(issuer.KeysCA, "PRIVATE KEY") {
			return fmt.Errorf("--keys-ca: %s contains a private key; want certificates only", c.KeysCA)
		}
	}
	if strings.HasPrefix(c.Keys, "https://") {
		issuer.KeysURL = c.Keys
		return nil
	}

	text, err := textfile.Read(c.Keys)
	if err != nil {
		return fmt.Errorf("--keys: %w", err)
	}
	set, err := signedtoken.ParseKeys(text)
	if err != nil {
		return fmt.Errorf("--keys %s: %w", c.Keys, err)
	}
	for _, warning := range set.Skipped {
		fmt.Fprintf(t.err, "Warning: %s.\n", warning)
	}
	issuer.Keys = signedtoken.FormatKeys(set.Keys)
	return nil
}

type issuerDeleteCommand struct {
	adminFlags
	Name string `arg:"" help:"Name of the issuer."`
}

// Run deletes the issuer.
func (c *issuerDeleteCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.DeleteIssuer(ctx, c.Name)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Issuer %s is deleted.", c.Name))
}

type issuerListCommand struct{ serverFlags }

// Run lists the issuers.
func (c *issuerListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	list, err := cluster.Issuers(ctx)
	if err != nil {
		return err
	}

	rows := table{{"ISSUER", "AUDIENCE", "ROLE", "URL", "KEYS"}}
	for _, issuer := range list.Issuers {
		var ids []string
		for _, key := range issuer.Keys {
			ids = append(ids, quoteWord(key.ID))
		}
		rows.add(issuer.Name, issuer.Audience, issuer.Role, cmp.Or(issuer.KeysURL, "-"), strings.Join(ids, " "))
	}
	return c.printTable(t, list, rows)
}
