package admin

import (
	"context"
	"crypto/rand"
	"net/url"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
)

// policyAttemptTime is the time allowed for one attempt to change the RBAC policy. It exceeds the 5 s for which the
// leader waits until the nodes have stored the change.
const policyAttemptTime = 6 * time.Second

type (
	// Role is a named set of permissions: one Capability and any number of Grants.
	Role = access.Role
	// Capability determines what a role may do with the cluster as a whole.
	Capability = access.Capability
	// Grant allows some Verbs on all keys with a prefix.
	Grant = access.Grant
	// Limits are the rates that a role allows each of its callers at each node.
	Limits = access.Limits
	// Verbs is a set of operations on keys.
	Verbs = access.Verbs
	// CertificateSubject selects all certificates of an identity, such as "client/ci". To select one certificate,
	// parse its serial number with UnmarshalText.
	CertificateSubject = access.CertificateSubject
)

// The verbs of a [Grant], which can be combined with |.
const (
	Read  = access.Read
	Write = access.Write
	List  = access.List
	Watch = access.Watch
)

// The capabilities of a [Role]. The zero value grants none.
const (
	CanView    = access.View
	CanOperate = access.Operate
	CanBackup  = access.Backup
	CanAdmin   = access.Admin
)

// Roles returns all roles, including the built-in ones.
func (c *Client) Roles(ctx context.Context) (*adminjson.Roles, error) {
	return queryCoordinators[adminjson.Roles](ctx, c, "/v1/roles")
}

// SetRole creates or replaces a role. If the role has an issuer, shared must list the new prefixes without $sub.
func (c *Client) SetRole(ctx context.Context, role Role, shared ...string) (*adminjson.RBACPolicyResult, error) {
	request := adminjson.SetRole{Capability: role.Capability, Grants: role.Grants, Limits: role.Limits, Shared: shared}
	if err := c.dropUnsupportedShares(ctx, &request.Shared); err != nil {
		return nil, err
	}
	return c.changePolicy(ctx, "/v1/roles/"+url.PathEscape(role.Name), request)
}

// DeleteRole deletes a role. Deleting a role that is in use requires force, and also deletes its users and tokens.
func (c *Client) DeleteRole(ctx context.Context, name string, force bool) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/roles/"+url.PathEscape(name)+"/delete", adminjson.DeleteRole{Force: force})
}

// Issuers returns the issuers of signed tokens, with their current keys.
func (c *Client) Issuers(ctx context.Context) (*adminjson.Issuers, error) {
	return queryCoordinators[adminjson.Issuers](ctx, c, "/v1/issuers")
}

// SetIssuer creates or replaces an issuer of signed tokens.
func (c *Client) SetIssuer(ctx context.Context, issuer adminjson.SetIssuer) (*adminjson.RBACPolicyResult, error) {
	if err := c.dropUnsupportedShares(ctx, &issuer.Shared); err != nil {
		return nil, err
	}
	return c.changePolicy(ctx, "/v1/issuers", issuer)
}

// dropUnsupportedShares clears the shared prefixes of a request below cluster version 5, which does not require them.
func (c *Client) dropUnsupportedShares(ctx context.Context, shared *[]string) error {
	if len(*shared) == 0 {
		return nil
	}
	cluster, err := c.newestCluster(ctx)
	if err == nil && cluster.ClusterVersion < partition.ClusterVersion5 {
		*shared = nil
	}
	return err
}

// DeleteIssuer deletes an issuer, which invalidates all its tokens.
func (c *Client) DeleteIssuer(ctx context.Context, name string) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/issuers/delete", adminjson.DeleteIssuer{Name: name})
}

// Users returns the names in client certificates that are assigned a role.
func (c *Client) Users(ctx context.Context) (*adminjson.Users, error) {
	return queryCoordinators[adminjson.Users](ctx, c, "/v1/users")
}

// SetUser assigns a role to the client whose certificate carries the given name.
func (c *Client) SetUser(ctx context.Context, name, role string) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/users/"+url.PathEscape(name), adminjson.SetUser{Role: role})
}

// DeleteUser takes a client's role away.
func (c *Client) DeleteUser(ctx context.Context, name string) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/users/"+url.PathEscape(name)+"/delete", struct{}{})
}

// Tokens returns the bearer tokens without their secrets.
func (c *Client) Tokens(ctx context.Context) (*adminjson.Tokens, error) {
	return queryCoordinators[adminjson.Tokens](ctx, c, "/v1/tokens")
}

// CreatedToken is the result of [Client.CreateToken].
type CreatedToken struct {
	adminjson.RBACPolicyResult

	// ID identifies the token in lists and logs. It is not secret.
	ID string

	// Text is the secret token that clients present. It cannot be retrieved later.
	Text string
}

// CreateToken creates a bearer token that expires after ttl, or never if ttl is 0. The secret is generated locally,
// and the cluster receives only its hash.
//
// Because every call generates a new secret, a call cannot be repeated under the same operation ID. Instead, ID is
// set even on failure, so that the caller can revoke the token after an [OutcomeUnknownError].
func (c *Client) CreateToken(ctx context.Context, role string, ttl time.Duration) (CreatedToken, error) {
	var random access.TokenRandomness
	_, _ = rand.Read(random[:]) // rand.Read never fails
	token, text := access.NewToken(random)

	request := adminjson.AddToken{ID: token.ID, SecretHash: token.Secret, Role: role}
	if ttl != 0 {
		request.TTL = ttl.String()
	}

	result, err := c.AddToken(ctx, request)
	if err != nil {
		return CreatedToken{ID: token.ID}, err
	}
	return CreatedToken{RBACPolicyResult: *result, ID: token.ID, Text: text}, nil
}

// AddToken registers a token whose secret already exists, such as a token from a backup.
func (c *Client) AddToken(ctx context.Context, token adminjson.AddToken) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/tokens", token)
}

// RevokeToken revokes a token, given either its ID or its full text. The secret is never sent.
func (c *Client) RevokeToken(ctx context.Context, token string) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/tokens/"+url.PathEscape(access.TokenID(token))+"/revoke", struct{}{})
}

// Revocations returns the revoked certificates.
func (c *Client) Revocations(ctx context.Context) (*adminjson.Revocations, error) {
	return queryCoordinators[adminjson.Revocations](ctx, c, "/v1/certificates")
}

// RevokeCertificates revokes one certificate, or all present and future certificates of an identity.
func (c *Client) RevokeCertificates(ctx context.Context, of CertificateSubject) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/certificates/revoke", adminjson.Certificate{Subject: of})
}

// UnrevokeCertificates undoes [Client.RevokeCertificates].
func (c *Client) UnrevokeCertificates(ctx context.Context, of CertificateSubject) (*adminjson.RBACPolicyResult, error) {
	return c.changePolicy(ctx, "/v1/certificates/unrevoke", adminjson.Certificate{Subject: of})
}

// AddRole is like [Client.SetRole], but fails with [ErrRejected] if the role exists. A cluster below version 5 cannot
// check that, and replaces the role.
func (c *Client) AddRole(ctx context.Context, role Role) (*adminjson.RBACPolicyResult, error) {
	request := adminjson.SetRole{Capability: role.Capability, Grants: role.Grants, Limits: role.Limits}
	return c.addToPolicy(ctx, "/v1/roles/"+url.PathEscape(role.Name), &request, &request.IfAbsent)
}

// AddUser is to [Client.SetUser] what [Client.AddRole] is to SetRole.
func (c *Client) AddUser(ctx context.Context, name, role string) (*adminjson.RBACPolicyResult, error) {
	request := adminjson.SetUser{Role: role}
	return c.addToPolicy(ctx, "/v1/users/"+url.PathEscape(name), &request, &request.IfAbsent)
}

// AddIssuer is to [Client.SetIssuer] what [Client.AddRole] is to SetRole.
func (c *Client) AddIssuer(ctx context.Context, issuer adminjson.SetIssuer) (*adminjson.RBACPolicyResult, error) {
	if err := c.dropUnsupportedShares(ctx, &issuer.Shared); err != nil {
		return nil, err
	}
	return c.addToPolicy(ctx, "/v1/issuers", &issuer, &issuer.IfAbsent)
}

// addToPolicy sends a change. It first sets ifAbsent, which points into body, if the cluster supports that field.
func (c *Client) addToPolicy(ctx context.Context, path string, body any, ifAbsent *bool) (*adminjson.RBACPolicyResult, error) {
	cluster, err := c.newestCluster(ctx)
	if err != nil {
		return nil, err
	}
	*ifAbsent = cluster.ClusterVersion >= partition.ClusterVersion5
	return c.changePolicy(ctx, path, body)
}

func (c *Client) changePolicy(ctx context.Context, path string, body any) (*adminjson.RBACPolicyResult, error) {
	return send[adminjson.RBACPolicyResult](ctx, c, command{path: path, body: body, minAttempt: policyAttemptTime})
}
