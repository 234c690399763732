package devcluster

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
)

// These are the settings of the issuer that AddIssuer creates.
const (
	IssuerName     = "holdfast-dev"
	IssuerAudience = "holdfast"
	IssuerRole     = "dev-users"
	IssuerPrefix   = "users/{$sub}/"
)

// AddIssuer makes a cluster accept tokens that are signed with the key in keyFile. It creates the key and the role
// unless they exist, so tokens and a developer's changes to the role survive a restart.
func AddIssuer(ctx context.Context, cluster *admin.Client, keyFile string) error {
	key, err := loadOrCreateKey(keyFile)
	if err != nil {
		return err
	}

	existing, err := cluster.Roles(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(existing.Roles, func(r admin.Role) bool { return r.Name == IssuerRole }) {
		role := admin.Role{Name: IssuerRole, Grants: []admin.Grant{{Prefix: IssuerPrefix, Verbs: access.AllVerbs}}}
		if _, err := cluster.SetRole(ctx, role); err != nil {
			return err
		}
	}

	issuer := adminjson.SetIssuer{Name: IssuerName, Audience: IssuerAudience, Role: IssuerRole, Keys: key.KeySet()}
	issuer.Shared = existing.PrefixesOf(IssuerRole) // the developer has chosen them
	_, err = cluster.SetIssuer(ctx, issuer)
	return err
}

func loadOrCreateKey(path string) (*signedtoken.PrivateKey, error) {
	text, err := os.ReadFile(path)
	if err == nil {
		return signedtoken.ParsePrivateKey(text)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	key, err := signedtoken.GenerateKey()
	if err != nil {
		return nil, err
	}
	return key, datadir.WriteFileAtomic(path, key.PEM)
}
