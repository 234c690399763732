package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type backupRestoreCommand struct {
	serverFlags
	repositoryArgument
	Name        string  `arg:"" help:"Name of the backup. holdfast backup list shows the names."`
	RBACPolicy  bool    `env:"-" help:"Also restore the backup's roles, users and tokens. A token that was revoked after the backup is valid again."`
	Prefix      *string `env:"-" placeholder:"PREFIX" computed:"all keys, into an empty cluster" help:"Restore only the keys that begin with this text, while the cluster serves its clients."`
	To          *string `env:"-" placeholder:"PREFIX" computed:"the same as --prefix" help:"Replace --prefix with this text."`
	Missing     bool    `env:"-" excludes:"overwrite" help:"With --prefix: restore only the keys that the cluster lacks. A key that has a value keeps it."`
	Overwrite   bool    `env:"-" help:"With --prefix: continue although the cluster has keys there. The backup's values replace theirs, and other keys stay."`
	Partial     bool    `env:"-" help:"Accept a partial backup. The keys of its missing partitions are not restored."`
	AllowWeaker bool    `env:"-" help:"Continue although the cluster has a lower replication factor, min-in-sync or cluster version than the backup's cluster had."`
	Abort       bool    `env:"-" excludes:"partial,allow-weaker" help:"Abort a restore that cannot be completed. The cluster then serves the keys restored so far."`
}

func (c *backupRestoreCommand) validate() error {
	switch {
	case c.Prefix == nil && (c.To != nil || c.Missing || c.Overwrite):
		return errors.New(`--to, --missing and --overwrite need --prefix; --prefix "" means all keys`)
	case c.Prefix != nil && (c.RBACPolicy || c.Abort), c.RBACPolicy && c.Abort:
		return errors.New("--prefix, --rbac-policy and --abort are mutually exclusive; give one of them")
	}
	return nil
}

func (c *backupRestoreCommand) existing() restore.Existing {
	switch {
	case c.Missing:
		return restore.KeepExisting
	case c.Overwrite:
		return restore.OverwriteExisting
	}
	return restore.RejectExisting
}

// Run restores a backup, or a prefix of it.
func (c *backupRestoreCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	began := time.Now()
	r := c.repository()
	if err := c.validate(); err != nil {
		return usageError(err)
	}
	cluster, err := server.Cluster(ctx)
	if err != nil {
		return dataError(err)
	}
	if c.Abort {
		return c.abort(ctx, t, cluster.Restore)
	}
	m, end, err := c.beginReading(ctx, t, c.Name)
	if err != nil {
		return err
	}
	willReturn := false
	defer func() { end(willReturn) }()
	if err := m.CheckWhole(); err != nil && !c.Partial {
		return exitError{fmt.Errorf("%w; choose another backup, or add --partial to restore the other keys", err), exitPrecondition}
	} else if err != nil {
		fmt.Fprintf(t.err, "Warning: %v.\n", err)
	}
	source, err := newHTTPSource(ctx, c.serverFlags, server) // coordinators relay requests for keys only with a token
	if err != nil {
		return err
	}
	job := c.newRestore(ctx, t, r, m)
	job.AllowsWeaker = c.AllowWeaker
	job.Client.Servers = source.servers
	var written backup.Totals
	var kept int64
	if c.Prefix != nil {
		written, kept, err = job.Prefix(ctx, *c.Prefix, *cmp.Or(c.To, c.Prefix), c.existing())
	} else {
		written, err = c.restoreAll(ctx, t, job, cluster)
	}
	if errors.Is(err, restore.ErrComplete) {
		return c.printResult(t, written, fmt.Sprintf("The restore of backup %s is complete already. What clients have written since stays as it is.", m.Name))
	} else if errors.Is(err, restore.ErrRejected) {
		return exitError{err, exitPrecondition}
	} else if isInvalidRequest(err) {
		return usageError(err)
	} else if err != nil {
		willReturn = true
		return err
	}
	if c.Missing {
		restored := written.Keys - kept
		return c.printResult(t, map[string]int64{"keys": restored, "kept_keys": kept}, fmt.Sprintf("Restored %s from backup %s, and kept the values of %s (%s).",
			plural(int(restored), "missing key", "missing keys"), m.Name, plural(int(kept), "key", "keys"), speedText(written.Bytes, began)))
	}
	return c.printResult(t, written, fmt.Sprintf("Restored %s from backup %s, and verified the keys (%s).", totalsText(written), m.Name, speedText(written.Bytes, began)))
}

func (c *backupRestoreCommand) restoreAll(ctx context.Context, t *terminal, job *restore.Restore, cluster *mapjson.Cluster) (backup.Totals, error) {
	m := job.Manifest
	names := policyNamesOf(&m.RBACPolicy)
	lacksPolicy := false
	switch {
	case names.isEmpty():
	case !c.RBACPolicy:
		fmt.Fprintf(t.err, "%v They are restored only with --rbac-policy, and not after the restore is complete.\n", names)
	case cluster.Security != mapjson.SecurityTLS:
		return backup.Totals{}, fmt.Errorf("%w: --rbac-policy needs a cluster with certificates", restore.ErrRejected)
	default:
		lacksPolicy = true
		job.BeforeEnd = func(ctx context.Context) error {
			fmt.Fprintf(t.err, "%v They are restored. Revoke again what you have revoked since %s.\n", names, m.Time.Format(time.RFC3339))
			err := c.restorePolicy(ctx, t, &m.RBACPolicy)
			lacksPolicy = err != nil
			return err
		}
	}
	if cluster.Restore.Backup == m.ID && cluster.Restore.Phase == partition.RestoreWriting {
		fmt.Fprintf(t.err, "The restore continues after %d of %d partitions.\n", cluster.Restore.Partitions, len(m.Partitions))
	}
	written, err := job.All(ctx)
	if lacksPolicy && errors.Is(err, restore.ErrComplete) {
		fmt.Fprintf(t.err, "Warning: this command has not restored the RBAC policy, because that could undo a revocation. %v "+
			"If the restore was completed without --rbac-policy, create them again, or restore into a new cluster.\n", names)
	}
	return written, err
}

// newRestore returns the restore of a backup into the cluster of the servers.
func (f serverFlags) newRestore(ctx context.Context, t *terminal, r backup.Repository, m *backup.Manifest) *restore.Restore {
	config := f.clientConfig(ctx)
	config.RoundRobin = true
	config.FailFast = false
	return &restore.Restore{Repository: r, Manifest: m, Client: config, Step: f.sendRestoreStep, Progress: func(p restore.Progress) {
		fmt.Fprintf(t.err, "%s: %d so far, %d of %d partitions done.\n", p.Stage, p.Items, p.Partitions, len(m.Partitions))
	}}
}

func (f serverFlags) sendRestoreStep(ctx context.Context, step partition.RestoreStep) error {
	return adminFlags{serverFlags: f}.apply(ctx, "/v1/restore", step, nil)
}

// abort ends a restore. It does not read the backup, which may be lost.
func (c *backupRestoreCommand) abort(ctx context.Context, t *terminal, current partition.Restore) error {
	if !strings.HasPrefix(current.Backup, c.Name+"-") {
		return exitError{fmt.Errorf("the cluster is not restoring backup %s; see holdfast status", c.Name), exitPrecondition}
	}
	current.Phase = partition.RestoreAborted
	if err := c.sendRestoreStep(ctx, partition.RestoreStep{Restore: current}); err != nil {
		return err
	}
	return c.printResult(t, current, "The restore is aborted. The cluster serves clients, and may lack keys of the backup.")
}

// restorePolicy adds the RBAC policy of a backup to that of the cluster, with the usual commands. It keeps the roles,
// users and tokens that the cluster has, so the operator keeps the permissions that this command needs.
func (c *backupRestoreCommand) restorePolicy(ctx context.Context, t *terminal, policy *access.Policy) error {
	var has access.Policy
	for _, path := range []string{"/v1/roles", "/v1/users", "/v1/tokens"} {
		if err := c.getFromCoordinators(ctx, path, &has); err != nil {
			return err
		}
	}
	var failure error
	change := func(isKnown bool, path string, body any) {
		if failure == nil && !isKnown {
			_, failure = adminFlags{serverFlags: c.serverFlags}.applyPolicyChange(ctx, t, path, body)
		}
	}
	for _, r := range policy.Revocations { // a user's revoked certificate must never have the user's role
		subject := access.CertificateSubject(r.Subject)
		if strings.HasPrefix(r.Subject, "node/") || strings.HasPrefix(r.Subject, "coordinator/") {
			fmt.Fprintf(t.err, "Warning: %v is not revoked here, because a server of this cluster may have that name.\n", subject)
		} else {
			change(false, "/v1/certificates/revoke", map[string]any{"subject": subject})
		}
	}
	for _, r := range policy.Roles {
		isKnown := slices.ContainsFunc(has.Roles, func(o access.Role) bool { return o.Name == r.Name })
		change(isKnown, "/v1/roles/"+url.PathEscape(r.Name), map[string]any{"capability": r.Capability, "grants": r.Grants})
	}
	for _, u := range policy.Users {
		isKnown := slices.ContainsFunc(has.Users, func(o access.User) bool { return o.Name == u.Name })
		change(isKnown, "/v1/users/"+url.PathEscape(u.Name), map[string]any{"role": u.Role})
	}
	for _, k := range policy.Tokens {
		body := map[string]any{"id": k.ID, "role": k.Role, "secret_sha256": k.Secret}
		if k.ExpiresAt != access.Never {
			left := time.Until(time.UnixMilli(int64(k.ExpiresAt))).Truncate(time.Second)
			body["ttl"] = left.String()
			if left <= 0 {
				continue
			}
		}
		change(slices.ContainsFunc(has.Tokens, func(o access.Token) bool { return o.ID == k.ID }), "/v1/tokens", body)
	}
	return failure
}
