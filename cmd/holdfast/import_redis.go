package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/dataplane/importer/redissource"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// These environment variables hold the credentials for Redis, which other users could see if they were flags.
const (
	sourceUserVariable     = "HOLDFAST_FROM_USER"
	sourcePasswordVariable = "HOLDFAST_FROM_PASSWORD" //nolint:gosec // this is the name of a variable
)

// redisSourceFlags select the Redis server to import from. They cannot be set through the environment, where they
// would also affect the import of a file.
type redisSourceFlags struct {
	From             string   `group:"source" env:"-" placeholder:"URL" help:"Redis server, or any node of a Redis Cluster: redis://USER@HOST:PORT/DATABASE, or rediss:// for TLS. Only HOST is required. Without DATABASE, all databases are copied."`
	DryRun           bool     `group:"source" env:"-" help:"Instead of importing, check for keys that do not fit, unsupported commands and eviction. Does not require a Holdfast cluster."`
	Merge            bool     `group:"source" env:"-" excludes:"dry-run" help:"Import into databases that already have keys, for example to repeat an interrupted import. Keys with the same names are overwritten, and all others stay."`
	FromPasswordFile filePath `group:"source" env:"-" placeholder:"FILE" computed:"HOLDFAST_FROM_PASSWORD" help:"File containing the password, unless the URL includes it. HOLDFAST_FROM_USER can supply the user name."`
	FromCA           filePath `group:"source" env:"-" name:"from-ca" placeholder:"FILE" computed:"the CAs of the system" help:"CA certificate of the Redis servers."`
	FromCert         filePath `group:"source" env:"-" placeholder:"FILE" and:"client" help:"Client certificate for Redis."`
	FromKey          filePath `group:"source" env:"-" placeholder:"FILE" and:"client" help:"Key of that certificate."`
}

// openSource connects to Redis, and finds its servers.
func (f redisSourceFlags) openSource(ctx context.Context) (*redissource.Source, error) {
	config := redissource.Config{
		URL:      f.From,
		User:     os.Getenv(sourceUserVariable),
		Password: os.Getenv(sourcePasswordVariable),
		CAFile:   string(f.FromCA),
		CertFile: string(f.FromCert),
		KeyFile:  string(f.FromKey),
	}
	if f.FromPasswordFile != "" {
		text, err := textfile.Read(string(f.FromPasswordFile))
		if err != nil {
			return nil, usageErrorf("--from-password-file: %w", err)
		}
		config.Password = strings.TrimRight(string(text), "\r\n")
	}

	source, err := redissource.New(config)
	if err != nil {
		return nil, usageErrorf("--from: %w", err)
	}
	if err := source.Discover(ctx); err != nil {
		return nil, sourceError(err)
	}
	return source, nil
}

// sourceError assigns an exit code to an error from reading Redis.
func sourceError(err error) error {
	switch {
	case errors.As(err, new(redissource.ConfigError)):
		return usageError(err)
	case errors.Is(err, context.Canceled):
		return exitError{errInterrupted, exitNotApplied}
	}
	return exitError{opaqueError{err}, exitNotApplied}
}

// opaqueError has the message of its cause, but deliberately no Unwrap. Otherwise target.explain would answer a failure
// to dial Redis with the advice meant for Holdfast's own servers.
type opaqueError struct{ cause error }

func (e opaqueError) Error() string { return e.cause.Error() }

// isOffline implements offlineCommand.
func (f redisSourceFlags) isOffline() bool { return f.DryRun }

// importRedis copies all keys from Redis. If a key fails or does not fit, it prints the key's name and carries on.
func (c *importCommand) importRedis(ctx context.Context, t *terminal, kv *client.Client, target *admin.Client) error {
	source, err := c.openSource(ctx)
	if err != nil {
		return err
	}
	if c.DryRun {
		return c.dryRun(ctx, t, source, target)
	}
	cluster, err := kv.Cluster(ctx)
	if err != nil {
		return dataError(err)
	}
	if err := cluster.ClusterVersion.CheckSupported(); err != nil {
		return exitErrorf(exitPrecondition, "import from Redis: %w", err)
	}
	if !c.Merge {
		if err := checkDatabasesEmpty(ctx, kv, source.Databases()); err != nil {
			return err
		}
	}

	fmt.Fprintf(t.err, "Importing %s from %v.\n", plural(source.Keys(), "key", "keys"), source)
	p := newImportProgress(t, "import", int64(source.Keys()))
	err = c.copyKeys(ctx, source, importer.New(kv), p)
	p.close()

	fmt.Fprintf(t.err, "%s.\n", plural(p.done, "key imported", "keys imported"))
	if p.expired > 0 {
		fmt.Fprintf(t.err, "%s during the import.\n", plural(p.expired, "key has expired", "keys have expired"))
	}

	if ctx.Err() != nil {
		return exitErrorf(exitNotApplied, "the import is incomplete: %w; %s", errInterrupted, repeatAdvice)
	}
	if err != nil {
		return sourceError(fmt.Errorf("the import is incomplete: %w; %s", err, repeatAdvice))
	}
	return skippedKeysError(p)
}

const repeatAdvice = "to repeat an interrupted import while the writers are still stopped, add --merge"

// checkDatabasesEmpty fails if one of the databases has a key. An import deletes nothing and overwrites blindly, so it
// would keep the keys that Redis has deleted since an earlier import, and undo newer writes.
func checkDatabasesEmpty(ctx context.Context, kv *client.Client, databases []database.Number) error {
	for _, n := range databases {
		name, err := importer.FirstKey(ctx, kv, n)
		if errors.Is(err, client.ErrPermissionDenied) {
			return usageErrorf("nothing was imported: check that database %d is empty: %w; "+
				"grant the verb list, or add --merge to import without this check", n, err)
		}
		if err != nil {
			return dataError(fmt.Errorf("nothing was imported: check that database %d is empty: %w", n, err))
		}
		if name != "" {
			return exitErrorf(exitPrecondition, "nothing was imported: database %d already has keys, such as %q. "+
				"An import would overwrite newer values, and keep the keys that Redis has deleted. "+
				"For an exact copy, first clear the database in Holdfast with FLUSHDB. To keep its keys, or %s",
				n, name, repeatAdvice)
		}
	}
	return nil
}

// copyKeys imports every key of the source, and records each result in p. It fails only if it cannot read the source.
func (c *importCommand) copyKeys(
	ctx context.Context, source *redissource.Source, to *importer.Importer, p *importProgress,
) error {
	defer to.Wait(ctx) // the counts in p are final only after the last batch

	return source.Read(ctx, func(k redissource.Key) {
		done := func(err error) {
			// After a signal, naming only the keys in flight would suggest that all others were imported.
			if err == nil || ctx.Err() == nil {
				c.noteKey(p, &k, err)
			}
		}
		if k.Err != nil {
			done(k.Err)
			return
		}
		to.Add(ctx, k.Record, done)
	})
}

// skippedKeysError reports the keys that a finished import has skipped, or returns nil if there are none. Keys that
// failed take precedence over keys that Holdfast cannot store, which no retry would import.
func skippedKeysError(p *importProgress) error {
	skipped := plural(p.failed+p.unfit, "key was", "keys were")
	isMisconfigured := errors.Is(p.firstErr, client.ErrPermissionDenied) ||
		errors.As(p.firstErr, new(redissource.ConfigError))
	switch {
	case isMisconfigured:
		return usageErrorf("%s not imported; first error: %w; %s", skipped, p.firstErr, repeatAdvice)
	case p.failed > 0:
		return exitErrorf(exitNotApplied, "%s not imported; first error: %w; %s", skipped, p.firstErr, repeatAdvice)
	case p.unfit > 0:
		return exitErrorf(exitDegraded, "%s; see docs/use/migrate.md#keys-that-do-not-fit",
			plural(p.unfit, "key does not fit, and was not imported", "keys do not fit, and were not imported"))
	}
	return nil
}

// skippedKey is the JSON output for a Redis key that was not imported.
type skippedKey struct {
	Database int `json:"database"`
	mapjson.Key
	Type   string `json:"type"`
	Reason string `json:"reason"`
}

// noteKey passes the result of a key to p, which counts it and prints the key if it was skipped. A key that the cluster
// rejects as invalid counts as not fitting, since a retry would not help.
func (c *importCommand) noteKey(p *importProgress, k *redissource.Key, err error) {
	if errors.Is(err, client.ErrInvalid) {
		err = redissource.UnfitError(err.Error())
	}

	const size = 1 // the progress through Redis is measured in keys
	p.note(size, err, func() string { return c.skippedKeyLine(k, err) })
}

// skippedKeyLine returns the line of output for a key that was not imported.
func (c *importCommand) skippedKeyLine(k *redissource.Key, reason error) string {
	if !c.JSON {
		return fmt.Sprintf("db %d, key %q: %v", k.Database, k.Name, reason)
	}

	key := skippedKey{Database: k.Database, Key: mapjson.KeyOf([]byte(k.Name)), Type: k.Type, Reason: reason.Error()}
	var line strings.Builder
	_ = printJSONLine(&line, key) // writing to a Builder cannot fail
	return strings.TrimSpace(line.String())
}
