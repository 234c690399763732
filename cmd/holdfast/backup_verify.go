package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
)

type backupVerifyCommand struct {
	outputFlags
	repositoryArgument
	Name    string `arg:"" optional:"" help:"Name of the backup. Default: the newest one."`
	Restore bool   `env:"-" help:"Also restore the backup into a temporary cluster in TMPDIR, and compare every key."`
}

// verification is the JSON output of "holdfast backup verify".
type verification struct {
	backup.Summary
	Contents   backup.Totals   `json:"contents"`
	RBACPolicy policyNames     `json:"rbac_policy"`
	Restored   bool            `json:"restored"`
	Settings   backup.Settings `json:"settings"`
	Encrypted  bool            `json:"encrypted"`
	Damaged    []partition.ID  `json:"damaged_partitions,omitempty"`
	InDoubt    []string        `json:"keys_in_doubt,omitempty"` // keys that may lack the write of a transaction
	Window     *backup.Window  `json:"window,omitempty"`        // the verified change files after a base backup
}

// Run verifies the named backup, or the newest one. In the latter case, an unreadable manifest or a date in the future
// is an error, because another backup may be newer.
func (c *backupVerifyCommand) Run(ctx context.Context, t *terminal) error {
	if c.Name != "" {
		return c.verify(ctx, t, c.Name)
	}

	// List returns the readable backups even if others are unreadable.
	readable, listErr := c.repository().List(ctx)
	if len(readable) == 0 {
		if listErr != nil {
			return listErr
		}
		return fmt.Errorf("there is no backup in %s. %s", safeText(c.URL.absolute()), c.URL.placeQuestion())
	}

	newest := readable[len(readable)-1]
	if !c.JSON {
		fmt.Fprintf(t.err, "Verifying the newest backup at this URL: %s, of cluster %s.\n",
			newest.Name, safeText(newest.ClusterID))
	}
	return errors.Join(c.verify(ctx, t, newest.Name), listErr,
		backup.CheckNotFuture(newest.Name, newest.Time, time.Now()))
}

// verify reads one backup and prints the result. It returns an error if the backup is damaged or partial.
func (c *backupVerifyCommand) verify(ctx context.Context, t *terminal, name string) error {
	began := time.Now()
	r := c.repository()
	m, endReading, err := c.beginReading(ctx, t, name)
	if err != nil {
		return err
	}
	const mayResume = false
	defer endReading(mayResume)

	// A DamageError comes with valid totals for the intact partitions.
	totals, inDoubt, err := r.Verify(ctx, m)
	damage, isDamaged := errors.AsType[*backup.DamageError](err)
	if err != nil && !isDamaged {
		return err
	}

	result := verification{
		Summary:    m.Summary,
		Contents:   totals,
		InDoubt:    inDoubt,
		RBACPolicy: policyNamesOf(&m.RBACPolicy),
		Settings:   m.Settings,
		Encrypted:  len(r.Keys) > 0,
	}
	if isDamaged {
		result.Damaged = damage.Partitions
		text := fmt.Sprintf("Backup %s is damaged in %d of %d partitions. The others contain %s.",
			m.Name, len(result.Damaged), len(m.Partitions), totalsText(totals))
		return errors.Join(c.printResult(t, result, text), err)
	}

	text := result.intactText(len(m.Partitions)-len(m.Missing), began)
	if m.Chain != "" {
		window, err := r.VerifyChanges(ctx, m)
		result.Window = &window
		text += fmt.Sprintf("\nWith %s of %v, it can be restored to any recovery point from %v.",
			plural(window.Files, "intact change file", "intact change files"), byteSize(window.Bytes), window)
		if err != nil {
			window.Damage = err.Error()
			return errors.Join(c.printResult(t, result, text), err)
		}
	}

	if c.Restore {
		if err := trialRestore(ctx, t, r, m, result.Window); err != nil {
			return fmt.Errorf("backup %s is intact, but its restore on this machine has failed: %w", m.Name, err)
		}
		result.Restored = true
		text += "\nA cluster on this machine was restored from the backup, and contained every key."
	}

	if err := c.printResult(t, result, text); err != nil {
		return err
	}
	return partialError(m)
}

// intactText describes a backup that has passed verification.
func (v *verification) intactText(partitions int, began time.Time) string {
	text := fmt.Sprintf("Backup %s is intact: %s in %s (%s).\n%v", v.Name, totalsText(v.Contents),
		plural(partitions, "partition", "partitions"), speedText(v.Contents.Bytes, began), v.RBACPolicy)
	text += fmt.Sprintf("\nIts cluster had replication-factor %d and min-in-sync %d.",
		v.Settings.ReplicationFactor, v.Settings.MinInSync)

	if len(v.InDoubt) > 0 {
		text += fmt.Sprintf("\nThese keys may lack the write of a transaction, "+
			"because its outcome is recorded in a missing partition: %q.", v.InDoubt)
	}
	if v.Encrypted {
		return text + "\nIt is encrypted, and the key authenticates it."
	}
	return text + "\nIt is not encrypted, so this check detects damage but not tampering."
}

func totalsText(t backup.Totals) string {
	keys := plural(int(t.Keys), "key", "keys")
	results := plural(int(t.Results), "result of an Idempotency-Key", "results of Idempotency-Keys")
	return fmt.Sprintf("%s with %v and %s", keys, byteSize(t.Bytes), results)
}

// policyNames lists the names in a backup's RBAC policy.
type policyNames struct {
	Roles   []string `json:"roles"`
	Users   []string `json:"users"`
	Tokens  []string `json:"tokens"`
	Revoked []string `json:"revoked_certificates"`
	Issuers []string `json:"issuers,omitempty"`
}

func policyNamesOf(p *access.Policy) policyNames {
	// The lists start out empty, because nil would appear as null in JSON.
	n := policyNames{Roles: []string{}, Users: []string{}, Tokens: []string{}, Revoked: []string{}}
	for _, r := range p.Roles {
		n.Roles = append(n.Roles, r.Name)
	}
	for _, u := range p.Users {
		n.Users = append(n.Users, u.Name+"="+u.Role)
	}
	for _, k := range p.Tokens {
		n.Tokens = append(n.Tokens, k.ID+"="+k.Role)
	}
	for _, i := range p.Issuers {
		n.Issuers = append(n.Issuers, i.Name+"="+i.Role)
	}
	for _, r := range p.Revocations {
		n.Revoked = append(n.Revoked, access.CertificateSubject(r.Subject).String())
	}
	return n
}

func (n policyNames) isEmpty() bool {
	return len(n.Roles)+len(n.Users)+len(n.Tokens)+len(n.Revoked) == 0
}

// String lists the names in a sentence.
func (n policyNames) String() string {
	if n.isEmpty() {
		return "The backup contains no roles, users or tokens."
	}

	text := fmt.Sprintf("The backup contains roles %v, users %v, tokens %v and revoked certificates %v.",
		n.Roles, n.Users, n.Tokens, n.Revoked)
	if len(n.Issuers) > 0 {
		text += fmt.Sprintf(" It also contains the issuers %v.", n.Issuers)
	}
	return text
}

// A trial cluster listens on random ports below the range that operating systems use for outgoing connections.
const (
	minTrialPort = 10_000
	maxTrialPort = 30_000
)

// trialRestore restores a backup into a new in-process cluster and compares the two. The cluster uses certificates,
// so that other users of the machine cannot read the keys. If window is set, the restore leads to its end.
func trialRestore(
	ctx context.Context, t *terminal, r backup.Repository, m *backup.Manifest, window *backup.Window,
) (err error) {
	dir, remove, err := devcluster.CreateTempDir(os.TempDir())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()

	const nodes = 1
	firstPort := minTrialPort + rand.IntN(maxTrialPort-minTrialPort)
	layout, err := devcluster.LoadLayout(dir, nodes, firstPort)
	if err != nil {
		return err
	}
	clientDir, err := devcluster.CreateCertificates(dir, layout)
	if err != nil {
		return err
	}
	_, reserve, err := devcluster.DiskReserve(dir)
	if err != nil {
		return err
	}

	// A node that fails cancels the restore, and its error becomes the cause of ctx.
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	logs := newTextLog(t, slog.LevelError)
	defer logs.Close()

	servers := devcluster.New(devcluster.Config{
		Dir:         dir,
		Layout:      layout,
		DiskReserve: reserve,
		Secure:      true,
		Logger:      logs.Logger,
		NewRegistry: newRegistry,
		Failed:      func(_ string, err error) { fail(err) },
	})
	defer func() { err = errors.Join(err, context.Cause(ctx), servers.Close()) }()
	if err := servers.Start(ctx); err != nil {
		return err
	}

	cluster, disconnect, err := connectToDevCluster(layout, clientDir)
	if err != nil {
		return err
	}
	defer disconnect()
	if err := waitForDevCluster(ctx, cluster); err != nil {
		return err
	}

	job := newRestore(t, cluster, r, m)
	job.AllowsWeaker = true // a single node may not reach the original replication factor
	job.KeepsExpired = true // every key is compared
	defer job.Close()
	if window != nil && window.Files > 0 {
		_, files, err := r.PlanRestore(ctx, window.To, m.Name)
		if err != nil {
			return err
		}
		if err := job.AddChanges(ctx, files, nil /* prefix */); err != nil {
			return err
		}
	}

	_, err = job.All(ctx)
	return err
}
