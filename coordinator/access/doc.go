// Package access implements authentication and RBAC. A Policy contains the cluster's users, tokens, issuers,
// roles and revocations. The coordinators keep it in their replicated state, and every node and coordinator
// authorizes requests against its own copy. The package is pure: callers pass in the time and random values.
//
// Authenticate and AuthenticateToken return a Caller, whose methods each check one permission. A Policy and
// everything in it is immutable, so Apply returns a new one.
//
// This package is not a supported API: it may change in any release.
package access
