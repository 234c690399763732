package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition/database"
)

// changePolicy sends a change of users, tokens or roles, and prints the result.
func (f adminFlags) changePolicy(ctx context.Context, t *terminal, path string, body any, result string) error {
	done, err := f.applyPolicyChange(ctx, t, path, body)
	if err != nil {
		return err
	}
	return f.printResult(t, done, result)
}

// policyAttemptTime is how long each attempt at a change of the RBAC policy may take: the coordinator waits for the nodes.
const policyAttemptTime = 6 * time.Second

// applyPolicyChange sends a change of users, tokens, roles or certificates. It prints warnings, and which nodes and
// coordinators may still enforce the old RBAC policy.
func (f adminFlags) applyPolicyChange(ctx context.Context, t *terminal, path string, body any) (done coordinator.RBACPolicyResult, err error) {
	request := &adminRequest{path: path, operationID: cmp.Or(f.OperationID, rand.Text()), minAttempt: policyAttemptTime}
	if err := f.send(ctx, request, body, &done); err != nil {
		return done, err
	}
	for _, warning := range done.Warnings {
		fmt.Fprintf(t.err, "Warning: %s.\n", warning)
	}
	if len(done.MissingNodes) > 0 {
		fmt.Fprintf(t.err, "Warning: these servers have not confirmed the change, and may still enforce the old RBAC policy: %s.\n", sortedNodes(done.MissingNodes))
	}
	return done, nil
}

type userCommand struct {
	Set    userSetCommand    `cmd:"" help:"Give a role to a client that has a certificate."`
	List   userListCommand   `cmd:"" help:"List the users and their roles."`
	Delete userDeleteCommand `cmd:"" help:"Remove the role of a client."`
}

type userSetCommand struct {
	adminFlags
	Name string `arg:"" help:"Name in the client's certificate."`
	Role string `required:"" env:"-" placeholder:"ROLE" help:"Role of the user. holdfast role list shows all."`
}

// Run sets the role.
func (c *userSetCommand) Run(ctx context.Context, t *terminal) error {
	return c.changePolicy(ctx, t, "/v1/users/"+url.PathEscape(c.Name), map[string]string{"role": c.Role}, fmt.Sprintf("%s has the role %s.", c.Name, c.Role))
}

type userDeleteCommand struct {
	adminFlags
	Name string `arg:"" help:"Name in the client's certificate."`
}

// Run removes the role.
func (c *userDeleteCommand) Run(ctx context.Context, t *terminal) error {
	return c.changePolicy(ctx, t, "/v1/users/"+url.PathEscape(c.Name)+"/delete", nil, c.Name+" has no role any more.")
}

type userListCommand struct{ serverFlags }

// Run lists the users.
func (c *userListCommand) Run(ctx context.Context, t *terminal) error {
	var list struct {
		Users []access.User `json:"users"`
	}
	if err := c.getFromCoordinators(ctx, "/v1/users", &list); err != nil {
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

// grantFlag is a grant on the command line: VERBS:PREFIX.
type grantFlag struct{ access.Grant }

// Decode implements kong.MapperValue. It takes the prefix byte for byte.
func (g *grantFlag) Decode(ctx *kong.DecodeContext) error {
	token, err := ctx.Scan.PopValue("grant")
	if err != nil {
		return err
	}
	verbs, prefix, hasPrefix := strings.Cut(token.String(), ":")
	if !hasPrefix {
		return fmt.Errorf("%q: want VERBS:PREFIX, as in read,list:users/. An empty prefix means all keys", token.String())
	}
	g.Prefix = prefix
	g.Verbs, err = access.ParseVerbs(verbs)
	return err
}

type roleSetCommand struct {
	adminFlags
	Name       string      `arg:"" help:"Name of the role."`
	Grant      []grantFlag `env:"-" sep:"none" placeholder:"VERBS:PREFIX" computed:"none" help:"Allow verbs for all keys with a prefix, as in read,list:users/. The verbs are read, write, list and watch. An empty prefix means all keys. The flag can be repeated."`
	Database   *int        `env:"-" placeholder:"N" computed:"all for an empty prefix, otherwise 0" limit:"0 to 15" help:"Redis database that the grants are for. An empty prefix then means all keys of that database."`
	Capability string      `env:"-" enum:"none,view,operate,admin,backup" default:"none" help:"What the role may do with the cluster. operate includes view, and admin includes all. backup allows only to make backups."`
}

// Validate is called by kong.
func (c *roleSetCommand) Validate() error {
	switch {
	case c.Database == nil:
	case *c.Database < 0 || *c.Database >= database.Count:
		return fmt.Errorf("--database: %d, want 0 to %d", *c.Database, database.Count-1)
	case len(c.Grant) == 0:
		return errors.New("--database has no effect without --grant; add that flag, or leave this one out")
	}
	return nil
}

// Run sets the role.
func (c *roleSetCommand) Run(ctx context.Context, t *terminal) error {
	label := ""
	if c.Database != nil {
		label = database.Number(*c.Database).Label()
	}
	grants := make([]access.Grant, len(c.Grant))
	for i, g := range c.Grant {
		grants[i] = access.Grant{Prefix: label + g.Prefix, Verbs: g.Verbs}
	}
	body := map[string]any{"capability": c.Capability, "grants": grants}
	return c.changePolicy(ctx, t, "/v1/roles/"+url.PathEscape(c.Name), body, fmt.Sprintf("Role %s is set.", c.Name))
}

type roleDeleteCommand struct {
	adminFlags
	Name  string `arg:"" help:"Name of the role."`
	Force bool   `env:"-" help:"Also delete the users and tokens that have the role."`
}

// Run deletes the role.
func (c *roleDeleteCommand) Run(ctx context.Context, t *terminal) error {
	return c.changePolicy(ctx, t, "/v1/roles/"+url.PathEscape(c.Name)+"/delete", map[string]bool{"force": c.Force}, fmt.Sprintf("Role %s is deleted.", c.Name))
}

type roleListCommand struct{ serverFlags }

// Run lists the roles.
func (c *roleListCommand) Run(ctx context.Context, t *terminal) error {
	var list struct {
		Roles []access.Role `json:"roles"`
	}
	if err := c.getFromCoordinators(ctx, "/v1/roles", &list); err != nil {
		return err
	}
	rows := table{{"ROLE", "CAPABILITY", "GRANTS"}}
	for _, r := range list.Roles {
		var grants []string
		for _, g := range r.Grants {
			grants = append(grants, fmt.Sprintf("%v:%s", g.Verbs, pairWord(g.Prefix)))
		}
		rows.add(r.Name, r.Capability, strings.Join(grants, " "))
	}
	return c.printTable(t, list, rows)
}
