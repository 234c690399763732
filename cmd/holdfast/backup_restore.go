package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type backupRestoreCommand struct {
	serverFlags
	repositoryArgument
	Name        string      `arg:"" optional:"" help:"Name of a backup, from holdfast backup list. If change files continue it, add --at. Without either, the newest recovery point at the URL is restored."`
	At          pointInTime `env:"-" placeholder:"TIME" computed:"the named backup, or the newest recovery point" help:"Restore the last recovery point of a continuous backup at or before this time, such as 2026-03-01T14:03:00Z, or latest."`
	Follow      bool        `env:"-" excludes:"at,prefix,partial,abort" help:"Make the cluster a standby: its nodes keep applying the continuous backup until holdfast backup promote."`
	RBACPolicy  bool        `env:"-" help:"Restore the backup's roles, users, tokens and issuers too, and not only its revocations. Tokens that were revoked after the backup become valid again."`
	Prefix      *string     `env:"-" placeholder:"PREFIX" computed:"all keys, into an empty cluster" help:"Restore only the keys with this prefix. The cluster stays online."`
	To          *string     `env:"-" placeholder:"PREFIX" computed:"the same as --prefix" help:"Restore the keys under this prefix instead of --prefix."`
	Missing     bool        `env:"-" excludes:"overwrite" help:"With --prefix: restore only the keys that are missing, and leave existing keys unchanged."`
	Overwrite   bool        `env:"-" help:"With --prefix: overwrite existing keys. Keys that are not in the backup are kept."`
	KeepExpired bool        `env:"-" excludes:"follow,abort" help:"Also restore the keys that have expired since the backup. Every TTL then resumes where it stood in the backup."`
	Partial     bool        `env:"-" help:"Accept a partial backup. The keys of its missing partitions are not restored."`
	AllowWeaker bool        `env:"-" help:"Allow a cluster whose replication factor, min-in-sync or cluster version is lower than that of the original."`
	Abort       bool        `env:"-" excludes:"partial,allow-weaker" help:"Abort a restore that cannot be completed. The cluster then serves the keys restored so far."`
}

// validate rejects flags that do not belong together.
func (c *backupRestoreCommand) validate() error {
	hasPrefix := c.Prefix != nil
	requiresPrefix := c.To != nil || c.Missing || c.Overwrite
	mixesModes := (hasPrefix && (c.RBACPolicy || c.Abort)) || (c.RBACPolicy && c.Abort)
	switch {
	case requiresPrefix && !hasPrefix:
		return errors.New(`--to, --missing and --overwrite need --prefix; --prefix "" means all keys`)
	case c.Follow && c.RBACPolicy:
		return errors.New("--follow needs no --rbac-policy, because holdfast backup promote restores the newest policy")
	case mixesModes:
		return errors.New("--prefix, --rbac-policy and --abort are mutually exclusive; give one of them")
	}
	return nil
}

// existingKeysMode returns how to treat keys that are already in the cluster.
func (c *backupRestoreCommand) existingKeysMode() restore.Existing {
	switch {
	case c.Missing:
		return restore.KeepExisting
	case c.Overwrite:
		return restore.OverwriteExisting
	}
	return restore.RejectExisting
}

// destinationPrefix returns the prefix under which the keys of --prefix are restored.
func (c *backupRestoreCommand) destinationPrefix() string {
	if c.To != nil {
		return *c.To
	}
	return *c.Prefix
}

// Run restores a backup, or a prefix of it.
func (c *backupRestoreCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	began := time.Now()
	if err := c.validate(); err != nil {
		return usageError(err)
	}
	current, err := cluster.Cluster(ctx)
	if err != nil {
		return err
	}
	if c.Abort {
		return c.abort(ctx, t, cluster, current.Restore)
	}

	if c.Follow {
		return restoreError(c.follow(ctx, t, cluster, current))
	}

	name, files, err := c.choosePoint(ctx, current)
	if err != nil {
		return restoreError(err)
	}
	manifest, endReading, err := c.beginReading(ctx, t, name)
	if err != nil {
		return err
	}
	// A backup stays protected from deletion after a failure that another attempt can resume.
	mayResume := false
	defer func() { endReading(mayResume) }()

	job, err := c.prepare(ctx, t, cluster, manifest)
	if err != nil {
		return err
	}

	defer job.Close()
	if c.Name == "" || c.At.isSet() {
		fmt.Fprintf(t.err, "Restoring the recovery point %s of cluster %s, from backup %s and %s.\n",
			pointText(restore.TimeOf(manifest.Summary, files)), safeText(manifest.ClusterID),
			name, plural(len(files), "change file", "change files"))
	}
	c.warnOfOmissions(ctx, t, manifest.Summary, files)
	if err := job.AddChanges(ctx, files, c.Prefix); err != nil {
		return restoreError(err)
	}

	var written backup.Totals
	var kept int64 // the existing keys that --missing left unchanged
	if c.Prefix != nil {
		written, kept, err = job.Prefix(ctx, *c.Prefix, c.destinationPrefix(), c.existingKeysMode())
	} else {
		written, err = c.restoreAll(ctx, t, cluster, job, current)
	}

	switch {
	case errors.Is(err, restore.ErrComplete):
		text := fmt.Sprintf("The restore of backup %s is already complete. Later writes were left unchanged.", name)
		return c.printResult(t, restoredJSON{Totals: written, Time: job.Manifest.Time}, text)
	case errors.Is(err, restore.ErrRejected):
		return exitError{err, exitPrecondition}
	case isInvalidRequest(err):
		return usageError(err)
	case err != nil:
		mayResume = true
		return err
	case c.Prefix != nil && written.Keys+job.ExpiredKeys() == 0 && looksLikePattern(*c.Prefix):
		return unmatchedPrefixError(*c.Prefix)
	}
	return c.printRestored(t, job, written, kept, began)
}

// prepare checks that the backup is acceptable, and sets up its restore.
func (c *backupRestoreCommand) prepare(
	ctx context.Context, t *terminal, cluster *admin.Client, manifest *backup.Manifest,
) (*restore.Restore, error) {
	if err := manifest.CheckWhole(); err != nil {
		if !c.Partial {
			return nil, exitErrorf(exitPrecondition,
				"%w; choose another backup, or add --partial to restore the other keys", err)
		}
		fmt.Fprintf(t.err, "Warning: %v.\n", err)
	}

	// Send the keys straight to the nodes, because coordinators relay them only for callers with a token.
	nodes, err := cluster.EntryNodes(ctx)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, node := range nodes {
		addresses = append(addresses, node.URL())
	}

	job := newRestore(t, cluster, c.repository(), manifest)
	job.AllowsWeaker = c.AllowWeaker
	job.KeepsExpired = c.KeepExpired
	job.Client.Servers = addresses
	return job, nil
}

// newRestore sets up the restore of a backup into a cluster, with progress reports on the terminal.
func newRestore(t *terminal, cluster *admin.Client, r backup.Repository, manifest *backup.Manifest) *restore.Restore {
	config := cluster.DataConfig()
	config.RoundRobin = true // spread the writes over the nodes
	config.FailFast = false  // keep retrying even if all nodes refuse connections

	return &restore.Restore{
		Repository:   r,
		Manifest:     manifest,
		Client:       config,
		Step:         cluster.RecordRestoreStep,
		FileProgress: func(done, total int) { fmt.Fprintf(t.err, "Reading change files: %d of %d.\n", done, total) },
		Progress: func(p restore.Progress) {
			if !p.CountsPartitions() {
				fmt.Fprintf(t.err, "%s: %d so far.\n", p.Stage, p.Items)
				return
			}
			fmt.Fprintf(t.err, "%s: %d so far, %d of %d partitions done.\n",
				p.Stage, p.Items, p.Partitions, len(manifest.Partitions))
		},
	}
}

// restoreAll fills an empty cluster with the whole backup, or resumes an interrupted attempt to do so.
func (c *backupRestoreCommand) restoreAll(
	ctx context.Context, t *terminal, cluster *admin.Client, job *restore.Restore, current *mapjson.Cluster,
) (backup.Totals, error) {
	manifest := job.Manifest
	names := policyNamesOf(&manifest.RBACPolicy)
	policy := newPolicyRestore(t, cluster)
	isSecure := current.Security == mapjson.SecurityTLS
	if isSecure {
		// The new cluster may trust the CA of a stolen certificate, which must not read or abort the restore either.
		job.BeforeKeys = func(ctx context.Context) error {
			fmt.Fprintf(t.err, "Repeat any revocations that you have made since %s.\n", pointText(manifest.Time))
			return policy.MergeCurrentRevocations(ctx, &manifest.RBACPolicy)
		}
	}

	isPolicyPending := false // the user asked for the RBAC policy, and this command has not restored it yet
	switch {
	case names.isEmpty():
		// The backup contains no policy to restore.
	case !c.RBACPolicy && !isSecure:
		fmt.Fprintln(t.err, names, "They are not restored, because this cluster has no certificates.")
	case !c.RBACPolicy:
		fmt.Fprintln(t.err, names, "The revocations are restored. "+
			"The rest is restored only with --rbac-policy, and not after the restore is complete.")
		job.BeforeEnd = func(ctx context.Context) error { return policy.MergeRevocations(ctx, &manifest.RBACPolicy) }
	case !isSecure:
		return backup.Totals{}, fmt.Errorf("%w: --rbac-policy needs a cluster with certificates", restore.ErrRejected)
	default:
		isPolicyPending = true
		job.BeforeEnd = func(ctx context.Context) error {
			fmt.Fprintln(t.err, names, "Restoring them.")
			err := policy.Merge(ctx, &manifest.RBACPolicy)
			isPolicyPending = err != nil
			return err
		}
	}

	isResumed := current.Restore.Backup == manifest.ID && current.Restore.Phase == partition.RestoreWriting
	if isResumed {
		fmt.Fprintf(t.err, "The restore continues after %d of %d partitions.\n",
			current.Restore.Partitions, len(manifest.Partitions))
	}

	// ErrComplete means that an earlier command has finished the restore, with or without the policy.
	written, err := job.All(ctx)
	if isPolicyPending && errors.Is(err, restore.ErrComplete) {
		fmt.Fprintln(t.err,
			"Warning: this command has not restored the RBAC policy, because that could undo a revocation.", names,
			"If the restore was completed without --rbac-policy, create them again, or restore into a new cluster.")
	}
	return written, err
}

// newPolicyRestore sets up the restore of an RBAC policy, with warnings on the terminal.
func newPolicyRestore(t *terminal, cluster *admin.Client) restore.Policy {
	isReported := map[admin.CertificateSubject]bool{} // a restore merges the revocations at its start and at its end
	return restore.Policy{
		Cluster: cluster,
		Applied: t.printPolicyWarnings,
		SkippedServer: func(subject admin.CertificateSubject) {
			if isReported[subject] {
				return
			}
			isReported[subject] = true
			fmt.Fprintf(t.err,
				"Warning: %v is not revoked here, because a server of this cluster may have that name.\n", subject)
		},
	}
}

// restoredJSON is the result of a restore.
type restoredJSON struct {
	backup.Totals
	Expired int64     `json:"expired_keys"` // the keys that were dropped, because they have expired since
	Time    time.Time `json:"time"`         // the point in time
}

// printRestored reports a successful restore. kept counts the keys that --missing left unchanged.
func (c *backupRestoreCommand) printRestored(
	t *terminal, job *restore.Restore, written backup.Totals, kept int64, began time.Time,
) error {
	point := job.Manifest
	origin := point.Name
	if c.Name == "" || c.At.isSet() {
		origin += " as of " + pointText(point.Time)
	}
	if c.Prefix == nil {
		fmt.Fprintln(t.err, "A restore does not include the backup schedule. Set one with holdfast backup schedule set.")
	}

	if paused, reason := job.PausedKeys(); paused > 0 {
		fmt.Fprintf(t.err, "Warning: %s may expire late, or may have expired already. "+
			"The TTLs resume where they stood in the backup, because %v.\n", plural(int(paused), "key", "keys"), reason)
	}
	expired := job.ExpiredKeys()
	dropped := ""
	if expired > 0 {
		dropped = fmt.Sprintf(" Dropped %s that expired after the backup; --keep-expired restores such keys.",
			plural(int(expired), "key", "keys"))
	}

	restored := written.Keys - kept
	if c.Prefix != nil && restored == 0 && expired == 0 {
		fmt.Fprintf(t.err, "The backup has nothing to restore under this prefix as of %s. "+
			"If the keys were deleted before then, choose an earlier recovery point with --at, "+
			"or name an earlier backup; see holdfast events --kind deletion and holdfast backup list.\n",
			pointText(point.Time))
	}

	speed := speedText(written.Bytes, began)
	if !c.Missing {
		text := fmt.Sprintf("Restored %s from backup %s, and verified the keys (%s).",
			totalsText(written), origin, speed)
		return c.printResult(t, restoredJSON{written, expired, point.Time}, text+dropped)
	}

	text := fmt.Sprintf("Restored %s from backup %s, and kept the values of %s (%s).",
		plural(int(restored), "missing key", "missing keys"), origin, plural(int(kept), "key", "keys"), speed)
	result := map[string]any{"keys": restored, "kept_keys": kept, "expired_keys": expired, "time": point.Time}
	return c.printResult(t, result, text+dropped)
}

// abort ends an unfinished restore. It does not read the backup, which may have been lost.
func (c *backupRestoreCommand) abort(
	ctx context.Context, t *terminal, cluster *admin.Client, current partition.Restore,
) error {
	name, _ := restore.ParseBackupID(current.Backup)
	if current.Phase == partition.RestoreFollowing && c.Name != name {
		return exitErrorf(exitPrecondition, "the cluster is a standby, which holdfast backup promote opens safely; "+
			"an abort may leave transactions incomplete, so confirm it by adding the name %s", safeText(name))
	}
	if c.Name == "" && current.ID == "" {
		return exitErrorf(exitPrecondition, "the cluster is not restoring a backup; see holdfast status")
	}
	if c.Name != "" && c.Name != name {
		return exitErrorf(exitPrecondition, "the cluster is not restoring backup %s; see holdfast status", c.Name)
	}

	current.Phase = partition.RestoreAborted
	if err := cluster.RecordRestoreStep(ctx, partition.RestoreStep{Restore: current}); err != nil {
		return err
	}
	return c.printResult(t, current,
		"The restore was aborted. The cluster is serving clients, but may lack some of the backup's keys.")
}
