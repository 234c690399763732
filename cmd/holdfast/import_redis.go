package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/dataplane/importer/redissource"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// The environment variables with the credentials for Redis. Other users of the machine can see a command's flags.
const (
	sourceUserVariable     = "HOLDFAST_FROM_USER"
	sourcePasswordVariable = "HOLDFAST_FROM_PASSWORD" //nolint:gosec // this is the name of a variable
)

// redisSourceFlags have no environment variables: one would also change the import of a file.
type redisSourceFlags struct {
	From             string    `group:"source" env:"-" placeholder:"URL" help:"Redis server, or any node of a Redis Cluster: redis://USER@HOST:PORT/DATABASE, or rediss:// for TLS. Only HOST is required. Without DATABASE, all are copied."`
	DryRun           bool      `group:"source" env:"-" help:"Write nothing, and report whether the application will work: keys that do not fit, missing commands, eviction. It needs no Holdfast cluster."`
	FromPasswordFile directory `group:"source" env:"-" placeholder:"FILE" computed:"HOLDFAST_FROM_PASSWORD" help:"File with the password, if the URL has none. HOLDFAST_FROM_USER may have the user."`
	FromCA           directory `group:"source" env:"-" name:"from-ca" placeholder:"FILE" computed:"the CAs of the system" help:"CA certificate of the Redis servers."`
	FromCert         directory `group:"source" env:"-" placeholder:"FILE" and:"client" help:"Client certificate for Redis."`
	FromKey          directory `group:"source" env:"-" placeholder:"FILE" and:"client" help:"Key of that certificate."`
}

// openSource connects to Redis, and finds its servers.
func (f redisSourceFlags) openSource(ctx context.Context) (*redissource.Source, error) {
	config := redissource.Config{
		URL: f.From, User: os.Getenv(sourceUserVariable), Password: os.Getenv(sourcePasswordVariable),
		CAFile: string(f.FromCA), CertFile: string(f.FromCert), KeyFile: string(f.FromKey),
	}
	if f.FromPasswordFile != "" {
		text, err := os.ReadFile(string(f.FromPasswordFile))
		if err != nil {
			return nil, usageError(fmt.Errorf("--from-password-file: %w", err))
		}
		config.Password = strings.TrimRight(string(text), "\r\n")
	}
	source, err := redissource.New(config)
	if err != nil {
		return nil, usageError(fmt.Errorf("--from: %w", err))
	}
	return source, sourceError(source.Discover(ctx))
}

// sourceError gives an error of Redis its exit code.
func sourceError(err error) error {
	switch {
	case err == nil, errors.As(err, new(redissource.ConfigError)):
		return usageError(err)
	case errors.Is(err, context.Canceled):
		return exitError{errInterrupted, exitNotApplied}
	}
	return exitError{errors.New(err.Error()), exitNotApplied} // a failed dial must not get the advice for Holdfast's servers
}

// isOffline implements offlineCommand.
func (f redisSourceFlags) isOffline() bool { return f.DryRun }

// runFromRedis copies the keys of Redis. It continues after a key that does not fit or fails, and prints its name.
func (c *importCommand) runFromRedis(ctx context.Context, t *terminal, server *client.Client) error {
	source, err := c.openSource(ctx)
	if err != nil {
		return err
	}
	if c.DryRun {
		return c.checkRedis(ctx, t, source)
	}
	target, err := server.Cluster(ctx)
	if err != nil {
		return dataError(err)
	}
	fmt.Fprintf(t.err, "Importing %s from %v.\n", plural(source.Keys(), "key", "keys"), source)
	p := newImportProgress(t, "import", int64(source.Keys()))
	to := importer.New(server)
	err = source.Read(ctx, target.ClusterVersion, func(k redissource.Key) {
		done := func(err error) {
			if err == nil || ctx.Err() == nil { // after a signal, the names of a few keys would say nothing about the rest
				c.noteKey(p, &k, err)
			}
		}
		if k.Err != nil {
			done(k.Err)
			return
		}
		to.Add(ctx, k.Record, done)
	})
	to.Wait(ctx)
	p.close()
	fmt.Fprintf(t.err, "%s.\n", plural(p.done, "key imported", "keys imported"))
	if p.expired > 0 {
		fmt.Fprintf(t.err, "%s during the import.\n", plural(p.expired, "key has expired", "keys have expired"))
	}
	switch {
	case ctx.Err() != nil:
		return exitError{fmt.Errorf("the import is incomplete: %w", errInterrupted), exitNotApplied}
	case err != nil:
		return sourceError(fmt.Errorf("the import is incomplete: %w", err))
	case errors.Is(p.firstErr, client.ErrPermissionDenied), errors.As(p.firstErr, new(redissource.ConfigError)):
		return usageError(fmt.Errorf("%s not imported; the first error: %w", plural(p.failed+p.unfit, "key was", "keys were"), p.firstErr))
	case p.failed > 0:
		return exitError{fmt.Errorf("%s not imported; repeat the import; the first error: %w", plural(p.failed+p.unfit, "key was", "keys were"), p.firstErr), exitNotApplied}
	case p.unfit > 0:
		return exitError{fmt.Errorf("%s; see docs/use/migrate.md#keys-that-do-not-fit", plural(p.unfit, "key does not fit, and was not imported", "keys do not fit, and were not imported")), exitDegraded}
	}
	return nil
}

// skippedKey is the JSON output for a key of Redis that is not imported.
type skippedKey struct {
	Database int `json:"database"`
	mapjson.Key
	Type   string `json:"type"`
	Reason string `json:"reason"`
}

// noteKey counts the result of a key. A key that the cluster finds invalid does not fit either: a retry would not help.
func (c *importCommand) noteKey(p *importProgress, k *redissource.Key, err error) {
	if errors.Is(err, client.ErrInvalid) {
		err = redissource.UnfitError(err.Error())
	}
	p.note(1, err, func() string {
		if !c.JSON {
			return fmt.Sprintf("db %d, key %q: %v", k.Database, k.Name, err)
		}
		var line strings.Builder
		_ = printJSONLine(&line, skippedKey{k.Database, mapjson.KeyOf([]byte(k.Name)), k.Type, err.Error()}) // a Builder does not fail
		return strings.TrimSpace(line.String())
	})
}
