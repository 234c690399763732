package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// printPolicyChange prints the result of a change to the RBAC policy, preceded by its warnings.
func (f outputFlags) printPolicyChange(t *terminal, result *adminjson.RBACPolicyResult, text string) error {
	t.printPolicyWarnings(result)
	return f.printResult(t, result, text)
}

// printPolicyWarnings prints the coordinators' warnings, and names the servers that may not know of the change yet.
func (t *terminal) printPolicyWarnings(result *adminjson.RBACPolicyResult) {
	for _, warning := range result.Warnings {
		fmt.Fprintf(t.err, "Warning: %s.\n", warning)
	}
	if len(result.MissingNodes) > 0 {
		fmt.Fprintf(t.err, "Warning: these servers have not confirmed the change, "+
			"and may still enforce the old RBAC policy: %s.\n", nodesText(result.MissingNodes))
	}
}

type userCommand struct {
	Set    userSetCommand    `cmd:"" help:"Assign a role to a client certificate."`
	List   userListCommand   `cmd:"" help:"List the users and their roles."`
	Delete userDeleteCommand `cmd:"" help:"Remove the role of a client."`
}

type userSetCommand struct {
	adminFlags
	Name string `arg:"" help:"Name in the client's certificate."`
	Role string `required:"" env:"-" placeholder:"ROLE" help:"Role of the user. See holdfast role list."`
}

// Run assigns a role to a user.
func (c *userSetCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.SetUser(ctx, c.Name, c.Role)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("%s has the role %s.", c.Name, c.Role))
}

type userDeleteCommand struct {
	adminFlags
	Name string `arg:"" help:"Name in the client's certificate."`
}

// Run takes a user's role away.
func (c *userDeleteCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.DeleteUser(ctx, c.Name)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, c.Name+" no longer has a role.")
}

type userListCommand struct{ serverFlags }

// Run lists the users.
func (c *userListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	list, err := cluster.Users(ctx)
	if err != nil {
		return err
	}

	rows := table{{"USER", "ROLE"}}
	for _, u := range list.Users {
		rows.add(u.Name, u.Role)
	}
	return c.printTable(t, list, rows)
}

type roleCommand struct {
	Set    roleSetCommand    `cmd:"" help:"Create or replace a role."`
	List   roleListCommand   `cmd:"" help:"List the roles and their permissions."`
	Delete roleDeleteCommand `cmd:"" help:"Delete a role."`
}

type roleSetCommand struct {
	adminFlags
	Name       string      `arg:"" help:"Name of the role."`
	Grant      []grantFlag `env:"-" sep:"none" placeholder:"VERBS:PREFIX" computed:"none" help:"Allow verbs for all keys with a prefix, as in read,list:users/. The verbs are read, write, list and watch. An empty prefix means all keys, and $$sub stands for the subject of a signed token. The flag can be repeated."`
	Database   *int        `env:"-" placeholder:"N" computed:"all for an empty prefix, otherwise 0" limit:"0 to 15" help:"Redis database that the grants are for. An empty prefix then means all keys of that database."`
	Capability string      `env:"-" enum:"none,view,operate,admin,backup" default:"none" help:"What the role may do with the cluster. The capability operate includes view, admin includes everything, and backup only allows making backups."`

	Shared  []string `env:"-" sep:"none" placeholder:"PREFIX" computed:"none" help:"Confirm that all users of the role's issuer share the keys of a granted prefix without $$sub. The flag can be repeated."`
	Literal bool     `env:"-" help:"Accept prefixes that look like a pattern or a list, because the keys really contain *, a comma or whitespace."`

	RequestRate uint32   `env:"-" placeholder:"N" computed:"no limit" help:"Requests per second that each caller may send to each node."`
	WriteRate   byteSize `env:"-" placeholder:"SIZE" computed:"no limit" help:"Bytes per second that each caller may write through each node, such as 64KiB."`
}

// Validate rejects doubtful grants, and flags that require --grant. kong calls it after parsing the command line.
func (c *roleSetCommand) Validate() error {
	for _, grant := range c.Grant {
		if err := grant.checkPlain(); err != nil && !c.Literal {
			return err
		}
	}

	hasLimits := c.RequestRate > 0 || c.WriteRate > 0
	allowsNothing := len(c.Grant) == 0 && c.Capability == "none"
	if hasLimits && allowsNothing {
		return errors.New("the command replaces the whole role, so a rate alone would remove all its permissions; " +
			"repeat each --grant that holdfast role list shows")
	}
	if c.Database == nil {
		return nil
	}

	switch {
	case *c.Database < 0 || *c.Database >= database.Count:
		return fmt.Errorf("--database: %d, want 0 to %d", *c.Database, database.Count-1)
	case len(c.Grant) == 0:
		return errors.New("--database has no effect without --grant; add that flag, or leave this one out")
	}
	return nil
}

// Run creates or replaces the role.
func (c *roleSetCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	role := admin.Role{Name: c.Name}
	role.Limits = admin.Limits{Requests: int64(c.RequestRate), WrittenBytes: int64(c.WriteRate)}
	if err := role.Capability.UnmarshalText([]byte(c.Capability)); err != nil {
		return usageError(err)
	}

	// A grant has no field for a Redis database, so the database's label becomes part of its prefix.
	databasePrefix := ""
	if c.Database != nil {
		databasePrefix = database.Number(*c.Database).Label()
	}
	for _, grant := range c.Grant {
		role.Grants = append(role.Grants, admin.Grant{Prefix: databasePrefix + grant.Prefix, Verbs: grant.Verbs})
	}

	var shared sharedPrefixes
	for _, prefix := range c.Shared {
		shared = append(shared, databasePrefix+strings.TrimPrefix(prefix, databasePrefix))
	}
	if err := shared.checkGranted(role.Grants); err != nil {
		return err
	}

	// A failure to read the old role must not prevent the change. The role then counts as new.
	var old access.Role
	before, listErr := cluster.Roles(ctx)
	if listErr == nil {
		old, _ = findRole(before.Roles, c.Name)
	}
	if err := checkSharingOfRole(ctx, t, cluster, shared, role, old); err != nil {
		return err
	}

	result, err := cluster.SetRole(ctx, role, shared...)
	if err != nil {
		return err
	}

	if listErr != nil {
		fmt.Fprintln(t.err, "Warning: any earlier grants and limits of the role were replaced, and could not be read.")
	} else if dropped := droppedFromRole(old, role); len(dropped) > 0 {
		fmt.Fprintf(t.err, "Warning: the command replaces the whole role, and has dropped: %s\n",
			strings.Join(dropped, " "))
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Role %s is set.", c.Name))
}

// checkSharingOfRole returns an error if a role has an issuer, and its new grants share keys without --shared.
func checkSharingOfRole(
	ctx context.Context, t *terminal, cluster *admin.Client, shared sharedPrefixes, role, old access.Role,
) error {
	if len(role.UndeclaredShares(shared)) == 0 {
		return nil
	}

	list, err := cluster.Issuers(ctx)
	if err != nil {
		return err
	}
	for _, issuer := range list.Issuers {
		if issuer.Role == role.Name {
			return shared.checkDeclared(t, issuer.Name, role, old)
		}
	}
	return nil
}

// droppedFromRole returns the parts of an existing role that its replacement omits, written as flags.
func droppedFromRole(old, next access.Role) (flags []string) {
	for _, grant := range old.Grants {
		for _, kept := range next.Grants {
			if kept.Prefix == grant.Prefix {
				grant.Verbs &^= kept.Verbs
			}
		}
		if grant.Verbs != 0 {
			flags = append(flags, "--grant "+shellword.Quote(fmt.Sprintf("%v:%s", grant.Verbs, grant.Prefix)))
		}
	}

	if old.Capability != access.NoCapability && next.Capability == access.NoCapability {
		flags = append(flags, fmt.Sprintf("--capability %v", old.Capability))
	}
	if old.Limits.Requests > 0 && next.Limits.Requests == 0 {
		flags = append(flags, fmt.Sprintf("--request-rate %d", old.Limits.Requests))
	}
	if old.Limits.WrittenBytes > 0 && next.Limits.WrittenBytes == 0 {
		flags = append(flags, fmt.Sprintf("--write-rate %dB", old.Limits.WrittenBytes))
	}
	return flags
}

func grantText(g access.Grant) string { return fmt.Sprintf("%v:%s", g.Verbs, quoteWord(g.Prefix)) }

type roleDeleteCommand struct {
	adminFlags
	Name  string `arg:"" help:"Name of the role."`
	Force bool   `env:"-" help:"Also delete the users, tokens and issuer that have the role."`
}

// Run deletes the role.
func (c *roleDeleteCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.DeleteRole(ctx, c.Name, c.Force)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Role %s is deleted.", c.Name))
}

type roleListCommand struct{ serverFlags }

// Run lists the roles.
func (c *roleListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	list, err := cluster.Roles(ctx)
	if err != nil {
		return err
	}

	rows := table{{"ROLE", "CAPABILITY", "GRANTS"}}
	for _, r := range list.Roles {
		var grants []string
		for _, g := range r.Grants {
			grants = append(grants, grantText(g))
		}
		if rate := r.Limits.Requests; rate > 0 {
			grants = append(grants, fmt.Sprintf("(%d requests/s)", rate))
		}
		if rate := r.Limits.WrittenBytes; rate > 0 {
			grants = append(grants, fmt.Sprintf("(%v/s written)", byteSize(rate)))
		}
		rows.add(r.Name, r.Capability, strings.Join(grants, " "))
	}
	return c.printTable(t, list, rows)
}
