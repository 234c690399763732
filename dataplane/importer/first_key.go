package importer

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/database"
)

// FirstKey returns the name of the first key in a Redis database of the cluster, or "" if the database is empty.
func FirstKey(ctx context.Context, c *client.Client, n database.Number) (name string, _ error) {
	name, err := firstKeyAfter(ctx, c, n.Prefix(), "")
	if n == 0 && database.IsReserved(name) {
		// The other databases lie in the middle of database 0. Their labels continue with a digit.
		return firstKeyAfter(ctx, c, n.Prefix(), database.Reserved+"\xff")
	}
	return name, err
}

// firstKeyAfter returns the first key that has not expired, without its prefix.
func firstKeyAfter(ctx context.Context, c *client.Client, prefix, after string) (string, error) {
	const pageSize = 100
	for item, err := range c.List(ctx, prefix, client.PerKey(), client.After(after), client.PageSize(pageSize)) {
		if err != nil {
			return "", err
		}
		if hasExpired := item.HasTTL && item.ExpiresIn == 0; !hasExpired {
			return item.Key[len(prefix):], nil
		}
	}
	return "", nil
}
