package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// This file parses grants, and catches the slips that make one mean something else than the operator intended. The
// commands check them instead of the coordinators, because the slips come from the shell and from the syntax of the
// flag, and because a restore must accept every stored grant. Only a missing $sub is also checked by the admin API,
// from cluster version 5 on.

// grantFlag is a value of --grant. It has the form VERBS:PREFIX, and permits those verbs for all keys with the prefix.
type grantFlag struct{ access.Grant }

// Decode implements kong.MapperValue. It takes the prefix byte for byte.
func (g *grantFlag) Decode(ctx *kong.DecodeContext) error {
	token, err := ctx.Scan.PopValue("grant")
	if err != nil {
		return err
	}

	verbs, prefix, hasPrefix := strings.Cut(token.String(), ":")
	if !hasPrefix {
		return fmt.Errorf("%q: want VERBS:PREFIX, as in read,list:users/. An empty prefix means all keys",
			token.String())
	}
	g.Prefix = prefix
	g.Verbs, err = access.ParseVerbs(verbs)
	return err
}

// checkPlain returns an error if the prefix looks like a pattern or a list, or has stray whitespace.
func (g grantFlag) checkPlain() error {
	var advice string
	switch {
	case strings.Contains(g.Prefix, "*"):
		advice = "a prefix is not a pattern, and covers all keys that begin with it, so leave out the *"
	case strings.Contains(g.Prefix, ",") || containsSecondGrant(g.Prefix):
		advice = "a grant has one prefix, so repeat --grant for each"
	case strings.Trim(g.Prefix, " \t\r\n") != g.Prefix:
		advice = "the whitespace around the prefix would be part of it, so leave that out"
	default:
		return nil
	}
	return fmt.Errorf("--grant with the prefix %q: %s. If your keys really begin with that text, add --literal",
		g.Prefix, advice)
}

// containsSecondGrant reports whether VERBS: follows a space or a semicolon, as in "a/ write:b/".
func containsSecondGrant(prefix string) bool {
	for i, r := range prefix {
		if !strings.ContainsRune(" \t\n;", r) {
			continue
		}
		verbs, _, hasColon := strings.Cut(prefix[i+1:], ":")
		if _, err := access.ParseVerbs(verbs); hasColon && err == nil {
			return true
		}
	}
	return false
}

// sharedPrefixes are the values of --shared: the prefixes that all users of an issuer are meant to share.
type sharedPrefixes []string

// checkGranted returns an error if a prefix is not that of a grant without $sub.
func (s sharedPrefixes) checkGranted(grants []access.Grant) error {
	for _, prefix := range s {
		if !slices.ContainsFunc(grants, func(g access.Grant) bool { return g.Prefix == prefix && !g.IsPersonal() }) {
			return usageError(fmt.Errorf("--shared %q: want the exact prefix of a grant without $sub", prefix))
		}
	}
	return nil
}

// checkDeclared returns an error if giving a role to the users of an issuer lets them share keys that s does not name.
// held is the role that they have now. What that role already shares causes only a warning, so that repeating a
// command, as for new keys of the issuer, keeps working.
func (s sharedPrefixes) checkDeclared(t *terminal, issuer string, role, held access.Role) error {
	if g, found := role.NewShare(&held, s); found {
		return exitErrorf(exitPrecondition, "role %s would let every user of issuer %s %v all keys with the prefix %q. "+
			"If you meant $sub, run holdfast role set with the grant in single quotes, because a shell removes "+
			"$sub otherwise. Only if all users are meant to share these keys, repeat the prefix in --shared",
			role.Name, issuer, g.Verbs, g.Prefix)
	}

	for _, g := range role.UndeclaredShares(s) {
		fmt.Fprintf(t.err, "Warning: all users of issuer %s can still %v the keys with the prefix %q. "+
			"Add $sub to the grant, or confirm the prefix with --shared.\n", issuer, g.Verbs, g.Prefix)
	}
	return nil
}

// findRole returns the role with a name, or one without permissions.
func findRole(roles []access.Role, name string) (_ access.Role, found bool) {
	if i := slices.IndexFunc(roles, func(r access.Role) bool { return r.Name == name }); i >= 0 {
		return roles[i], true
	}
	return access.Role{}, false
}
