package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// follow makes the cluster a standby. The nodes do the rest, so the command does not keep running.
func (c *backupRestoreCommand) follow(
	ctx context.Context, t *terminal, cluster *admin.Client, current *mapjson.Cluster,
) error {
	named, err := c.namedOrNewest(ctx, current, func(b backup.Summary) bool { return b.Chain != "" })
	if errors.Is(err, backup.ErrNotFound) && c.Name == "" {
		return usageErrorf("the URL has no continuous backup to follow, so check that it is right and mounted. " +
			"If it is, add --changes-every 10s to the old cluster's holdfast backup schedule set, " +
			"and wait until holdfast backup list shows a window")
	}
	if err != nil {
		return err
	}
	name := named.Name
	isResumed := c.Name == "" && current.Restore.Phase == partition.RestoreChecking
	if isResumed {
		name, _ = restore.ParseBackupID(current.Restore.Backup)
	}
	base, err := c.repository().Open(ctx, name)
	switch isNoBase := errors.Is(err, backup.ErrNotFound) || (err == nil && base.Chain == ""); {
	case isResumed && isNoBase:
		return restore.UnfinishedError(current.Restore)
	case err != nil:
		return err
	case isNoBase:
		return usageErrorf("backup %s is not the base of a continuous backup; omit the name", name)
	}

	source := partition.StandbySource{
		ClusterID:         base.ClusterID,
		URL:               c.URL.text,
		EncryptionKeyFile: c.EncryptionKeyFile.path,
	}
	if err := source.Validate(); err != nil {
		return usageError(err)
	}
	job, err := c.prepare(ctx, t, cluster, base)
	if err != nil {
		return err
	}
	if err := job.Follow(ctx, cluster, source); err != nil {
		return err
	}

	if current.Security == mapjson.SecurityTLS {
		// The standby may trust the CA of a stolen certificate, which could otherwise promote it and read all keys.
		if err := newPolicyRestore(t, cluster).MergeCurrentRevocations(ctx, &base.RBACPolicy); err != nil {
			return fmt.Errorf("the cluster is a standby, but lacks revocations until you repeat the command: %w", err)
		}
		fmt.Fprintf(t.err, "Until its promotion, the standby knows only the revocations up to %s. "+
			"If it trusts the old cluster's CA, repeat later ones here.\n", pointText(base.Time))
	} else if names := policyNamesOf(&base.RBACPolicy); !names.isEmpty() {
		fmt.Fprintln(t.err, "Warning: this cluster has no certificates, so a promotion will leave out the RBAC policy, "+
			"and will admit every client.", names)
	}
	return c.printResult(t, source, fmt.Sprintf("The cluster is a standby of cluster %s, and its nodes follow %s. "+
		"Check its lag with holdfast status.", safeText(source.ClusterID), source.URL))
}

type backupPromoteCommand struct {
	serverFlags
	From          []string      `env:"-" placeholder:"OLD" computed:"the old cluster is lost" help:"Addresses of the old cluster, or its name as for --cluster. It is closed to clients first, and stays closed, so that no write is lost."`
	FromCertsDir  directory     `env:"-" placeholder:"DIR" computed:"--certs-dir" help:"Like --certs-dir, for the old cluster."`
	FromTokenFile directory     `env:"-" placeholder:"FILE" computed:"--token-file" help:"Like --token-file, for the old cluster."`
	Wait          time.Duration `env:"-" placeholder:"DURATION" default:"1m" help:"Give up if the standby makes no progress for this long. You can then retry or cancel."`
	NoRBACPolicy  bool          `name:"no-rbac-policy" env:"-" help:"Do not copy the old cluster's roles, users, tokens and issuers. Its revocations are still copied if they can be read."`
	AllowDataLoss bool          `env:"-" excludes:"from,cancel" help:"Serve the recovery point that the standby has, even if it cannot read later ones. Implies --source-lost."`
	SourceLost    bool          `env:"-" excludes:"from,cancel" help:"Do not wait to see whether the old cluster still stores changes. No other cluster may serve its clients."`
	Cancel        bool          `env:"-" help:"Cancel an interrupted promotion. With --from, the old cluster serves clients again."`
	StandbyLost   bool          `env:"-" help:"With --cancel and --from: reopen the old cluster without asking the standby, which must never run again."`

	EncryptionKeyFile keyFile `placeholder:"FILE" computed:"the path that the nodes use" help:"File with the keys of the backups. Without --from, the command reads the RBAC policy from them."`
}

func (c *backupPromoteCommand) validate() error {
	hasFrom := len(c.From) > 0
	switch {
	case c.Wait <= 0:
		return errors.New("--wait: want a positive duration, such as 1m")
	case c.StandbyLost && (!c.Cancel || !hasFrom):
		return errors.New("--standby-lost needs --cancel and --from")
	case !hasFrom && (c.FromCertsDir != "" || c.FromTokenFile != ""):
		return errors.New("--from-certs-dir and --from-token-file need --from")
	}
	return nil
}

// Run promotes a standby, or cancels its promotion.
func (c *backupPromoteCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if err := c.validate(); err != nil {
		return usageError(err)
	}
	promotion := &restore.Promotion{
		Standby:        cluster,
		AllowsDataLoss: c.AllowDataLoss,
		IsSourceLost:   c.SourceLost,
		Wait:           c.Wait,
	}
	promotion.Watching = func(d time.Duration) {
		fmt.Fprintf(t.err, "The old cluster has stored a recovery point recently. Waiting up to %v to see "+
			"whether it still runs; --source-lost skips this.\n", d.Round(time.Second))
	}
	promotion.Progress = func(s *partition.Standby) {
		fmt.Fprintf(t.err, "Waiting for the last recovery point. Standby: %s\n",
			safeText(status.StandbyOf(s, time.Now()).String()))
	}

	readPolicy := c.readStoredPolicy
	if len(c.From) > 0 {
		old, disconnect, err := c.connectToOld(t)
		if err != nil {
			return usageErrorf("--from: %w", err)
		}
		defer disconnect()
		promotion.Source = old
		promotion.CheckSource = func(ctx context.Context) error { return checkContinuousBackup(ctx, old) }
		readPolicy = func(ctx context.Context, _ *partition.Standby) (*access.Policy, error) {
			return readLivePolicy(ctx, old)
		}
	}
	if c.Cancel {
		return c.cancel(ctx, t, promotion)
	}

	promotion.BeforeEnd = func(ctx context.Context, standby *mapjson.Cluster) error {
		if p := standby.Standby.Progress; p.Newest > p.Point.Time {
			fmt.Fprintf(t.err, "Warning: the promotion leaves out changes up to %s, which the standby has not applied.\n",
				pointText(time.UnixMilli(p.Newest)))
		}
		if standby.Security != mapjson.SecurityTLS {
			return nil
		}

		policy, err := readPolicy(ctx, &standby.Standby)
		switch {
		case err != nil && c.NoRBACPolicy:
			fmt.Fprintf(t.err, "Warning: repeat the old cluster's revocations with holdfast cert revoke, "+
				"because its RBAC policy cannot be read: %v.\n", err)
			return nil
		case err != nil:
			return fmt.Errorf("read the old cluster's RBAC policy, which --no-rbac-policy would skip: %w", err)
		case c.NoRBACPolicy:
			return newPolicyRestore(t, cluster).MergeRevocations(ctx, policy)
		}
		if names := policyNamesOf(policy); !names.isEmpty() {
			fmt.Fprintln(t.err, names, "Restoring them.")
		}
		return newPolicyRestore(t, cluster).Merge(ctx, policy)
	}
	return c.promote(ctx, t, promotion)
}

// connectToOld returns a client for the old cluster, which usually has its own CA.
func (c *backupPromoteCommand) connectToOld(t *terminal) (_ *admin.Client, disconnect func(), err error) {
	old := t.targetWithServer(c.From)
	old.servers = c.From
	if isName := len(c.From) == 1 && slices.Contains(t.clusterNames(), c.From[0]); isName {
		if old, err = t.namedTarget(c.From[0]); err != nil {
			return nil, nil, err
		}
	}
	if c.FromCertsDir != "" || old.identity.Dir == "" {
		old.identity = certs.Config{Dir: string(cmp.Or(c.FromCertsDir, c.CertsDir)), Role: certs.Client}
	}

	credentials := credentialFlags{TokenFile: cmp.Or(c.FromTokenFile, c.TokenFile)}
	return credentials.connect(admin.Config{Servers: old.servers, Timeout: c.Timeout}, old.identity)
}

func (c *backupPromoteCommand) promote(ctx context.Context, t *terminal, promotion *restore.Promotion) error {
	at, err := promotion.Run(ctx)
	var text string
	switch {
	case errors.Is(err, restore.ErrComplete):
		text = "The standby was already promoted, at the recovery point " + pointText(at) + "."
	case err != nil:
		return restoreError(err)
	case promotion.Source != nil:
		text = "The standby is promoted, and has every write of the old cluster, which stays closed. " +
			"Send the clients here, and set a backup schedule."
	default:
		text = "The standby is promoted, and has the old cluster's writes up to " + pointText(at) + ". " +
			"Make sure that the old cluster stays stopped, send the clients here, and set a backup schedule."
	}
	return c.printResult(t, map[string]any{"time": at}, text)
}

func (c *backupPromoteCommand) cancel(ctx context.Context, t *terminal, promotion *restore.Promotion) error {
	cancel := promotion.Cancel
	text := "No promotion is under way, and the standby keeps following. "
	if c.StandbyLost {
		cancel = promotion.ReopenSource
		text = ""
	}
	if err := cancel(ctx); err != nil {
		return restoreError(err)
	}

	if promotion.Source != nil {
		text += "The old cluster serves clients."
	} else {
		text += "If the old cluster was closed, repeat the command with --from to reopen it."
	}
	return c.printResult(t, map[string]bool{"cancelled": true}, text)
}

// checkContinuousBackup returns an error if the old cluster is not storing points that its standby could apply.
func checkContinuousBackup(ctx context.Context, old *admin.Client) error {
	s, err := old.Status(ctx)
	if err != nil {
		return err
	}
	for _, f := range s.Findings {
		if f.Severity != status.Info && (f.Code == status.BackupBehindCode || f.Code == status.BackupGapCode) {
			return fmt.Errorf("the old cluster reports: %s", safeText(f.Title+" "+f.Detail))
		}
	}
	return nil
}

func readLivePolicy(ctx context.Context, old *admin.Client) (*access.Policy, error) {
	source, err := newRemoteSource(ctx, old)
	if err != nil {
		return nil, err
	}
	described, err := source.Describe(ctx)
	return &described.RBACPolicy, err
}

// readStoredPolicy reads the old cluster's policy from the repository. The command does this itself, because a node
// that supplied the policy could make itself an administrator.
func (c *backupPromoteCommand) readStoredPolicy(ctx context.Context, s *partition.Standby) (*access.Policy, error) {
	r, err := openRepository(s.Source.URL)
	if err != nil {
		return nil, err
	}
	if r.Keys, err = backup.ReadKeys(cmp.Or(c.EncryptionKeyFile.path, s.Source.EncryptionKeyFile)); err != nil {
		return nil, err
	}
	return restore.SourcePolicy(ctx, r, s)
}
