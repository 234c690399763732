// Package access implements authentication and RBAC. A Policy has the cluster's users, tokens, roles and
// revoked certificates. The coordinators keep the policy in their replicated state, and nodes and
// coordinators authorize requests against the policy. The package is pure: callers pass in the time and random
// values.
//
// Authenticate or AuthenticateToken returns a Caller. Its methods check one permission each, and name the
// missing one. A Policy and everything in it is immutable: Apply returns the next one.
//
// This package is not a supported API: it may change in any release.
package access
