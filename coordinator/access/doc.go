// Package access says who may do what over HTTP. A Table has the cluster's users, tokens, roles and
// revoked certificates. The coordinators keep the table in their replicated state, and nodes and
// coordinators judge requests with the table. The package is pure: callers pass in the time and random
// values.
//
// Authenticate or AuthenticateToken returns a Caller. Its methods judge one right each, and name the
// missing one. A Table and everything in it is immutable: Apply returns the next one.
//
// This package is not a supported API: it may change in any release.
package access
