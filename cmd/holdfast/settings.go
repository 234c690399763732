package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type settingsCommand struct {
	List settingsListCommand `cmd:"" default:"withargs" help:"Show the settings of the cluster."`
	Set  settingsSetCommand  `cmd:"" help:"Change a setting online, and wait until it has taken effect in all partitions."`
}

type settingsListCommand struct{ serverFlags }

// Run shows the settings.
func (c *settingsListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	s, err := cluster.Settings(ctx)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, s)
	}

	var rows table
	rows.add("partitions", s.Settings.Partitions)
	rows.add("replication-factor", s.Settings.ReplicationFactor)
	rows.add("min-in-sync", minInSyncText(s.Settings))
	rows.add("expect-nodes", s.Settings.ExpectNodes)
	if err := rows.print(t.out); err != nil {
		return err
	}

	const withReplicas = true
	if left := partitionsLeft(s, withReplicas); left != "" {
		fmt.Fprintf(t.out, "Partitions: %s.\n", left)
	}
	return nil
}

// minInSyncText formats min-in-sync, the number of replicas that must store a write before it is acknowledged.
func minInSyncText(s partition.Settings) string {
	if s.FixedMinInSync {
		return fmt.Sprintf("%d (set by hand)", s.MinInSync)
	}
	return fmt.Sprintf("%d (the majority)", s.MinInSync)
}

// partitionsLeft describes the partitions that do not comply with the settings yet. It returns "" if all do.
// Their numbers of replicas count only if withReplicas is set.
func partitionsLeft(s *mapjson.Settings, withReplicas bool) string {
	var parts []string
	if withReplicas && s.TooFewReplicas > 0 {
		parts = append(parts, fmt.Sprintf("%d with too few replicas in sync", s.TooFewReplicas))
	}
	if withReplicas && s.TooManyReplicas > 0 {
		parts = append(parts, fmt.Sprintf("%d with too many replicas", s.TooManyReplicas))
	}
	if s.OtherMinInSync > 0 {
		parts = append(parts, fmt.Sprintf("%d with another min-in-sync", s.OtherMinInSync))
	}
	return strings.Join(parts, ", ")
}

type settingsSetCommand struct {
	adminFlags
	Name   string `arg:"" help:"The setting: replication-factor, min-in-sync or expect-nodes."`
	Value  string `arg:"" help:"A number. For min-in-sync, the value majority restores the default, which follows the replication factor."`
	Detach bool   `env:"-" help:"Do not wait for the setting to take effect."`
}

// Run changes a setting.
func (c *settingsSetCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	change, err := parseSetting(c.Name, c.Value)
	if err != nil {
		return usageError(err)
	}
	result, err := cluster.ChangeSettings(ctx, change)
	if err != nil {
		return err
	}

	// expect-nodes matters only before the partitions are placed, so there is nothing to wait for.
	if c.Detach || change.ExpectNodes != nil {
		text := fmt.Sprintf("%s is set to %s. To follow the change: holdfast settings", c.Name, c.Value)
		return c.printResult(t, result, text)
	}

	s, err := c.wait(ctx, t, cluster, change, result.Version)
	if err != nil {
		return err
	}
	return c.printResult(t, result, replicationText(s))
}

// replicationText describes the replication settings, and warns if min-in-sync is at either extreme.
func replicationText(s *partition.Settings) string {
	text := fmt.Sprintf("Each partition has %s. A write needs %d in sync.",
		plural(s.ReplicationFactor, "replica", "replicas"), s.MinInSync)
	switch s.MinInSync {
	case s.ReplicationFactor:
		text += " Writes stop when a node fails."
	case 1:
		text += " The loss of one disk may lose acknowledged writes."
	}
	return text
}

// parseSetting converts the command's arguments into a change of one setting.
func parseSetting(name, value string) (partition.SettingsChange, error) {
	if name == "min-in-sync" && value == "majority" {
		return partition.SettingsChange{MinInSync: new(partition.FollowMajority)}, nil
	}

	var change partition.SettingsChange
	var err error
	switch name {
	case "replication-factor":
		change.ReplicationFactor, err = parseCount(name, value)
	case "min-in-sync":
		change.MinInSync, err = parseCount(name, value)
	case "expect-nodes":
		change.ExpectNodes, err = parseCount(name, value)
	case "partitions":
		err = errors.New("the number of partitions is fixed: " +
			"create a cluster with another number, and make it a standby or restore a backup into it")
	default:
		err = fmt.Errorf("setting %q: want replication-factor, min-in-sync or expect-nodes", name)
	}
	return change, err
}

func parseCount(name, value string) (*int, error) {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 {
		return nil, fmt.Errorf("%s %q: want a number of 1 or more", name, value)
	}
	return &n, nil
}

// wait blocks until all partitions comply with a change that was applied at the given map version, and every
// primary has adopted a map in which they do. An error means that only the wait failed, and not the change.
func (c *settingsSetCommand) wait(
	ctx context.Context, t *terminal, cluster *admin.Client, change partition.SettingsChange, mapVersion uint64,
) (*partition.Settings, error) {
	progress := settingsProgress{out: t.err, quietSince: time.Now()}
	rollout := settingsRollout{withReplicas: change.ReplicationFactor != nil, targetVersion: mapVersion}
	respondedAt := time.Now()

	for {
		current, err := cluster.Settings(ctx)
		if err == nil && current.Version < rollout.targetVersion {
			err = errors.New("the coordinator that responds has an outdated partition map")
		}

		switch {
		case err != nil:
			// Tolerate failed requests and lagging coordinators for as long as --timeout.
			if time.Since(respondedAt) > c.Timeout {
				return nil, c.waitError(err)
			}
		case !isIncluded(change, current.Settings):
			return nil, fmt.Errorf("%s has a different value now, because %w", c.Name, admin.ErrSuperseded)
		default:
			respondedAt = time.Now()
			left := rollout.update(current)
			if left == "" {
				return &current.Settings, nil
			}
			progress.show(left)
		}

		if !wait.Sleep(ctx, pollInterval) {
			return nil, c.waitError(ctx.Err())
		}
	}
}

// waitError explains that only the wait has failed, and not the change.
func (c *settingsSetCommand) waitError(err error) error {
	return exitErrorf(exitOutcomeUnknown,
		"%s is set, but may not be in effect yet: %w; to follow the change: holdfast settings", c.Name, err)
}

// settingsRollout tracks how far a change of the settings has taken effect.
type settingsRollout struct {
	withReplicas bool // the change concerns the number of replicas
	allComply    bool // all partitions complied with the settings at the last update

	// targetVersion is the map version that the primaries must adopt. It follows the newest map until all partitions
	// comply, and then stays there, so that unrelated changes of the map do not prolong the wait.
	targetVersion uint64
}

// update records the cluster's current state. It returns what the change is still waiting for, or "" if nothing.
func (r *settingsRollout) update(current *mapjson.Settings) (left string) {
	if !r.allComply {
		r.targetVersion = current.Version
	}

	left = partitionsLeft(current, r.withReplicas)
	r.allComply = left == ""
	if r.allComply && current.AdoptedVersion < r.targetVersion {
		return "some primaries have not adopted the change"
	}
	return left
}

// settingsProgressInterval is the minimum time between two progress lines.
const settingsProgressInterval = 2 * time.Second

// settingsProgress prints what a change is still waiting for, without repeating itself.
type settingsProgress struct {
	out        io.Writer
	shown      string    // the last text that was printed, or "" before the first
	quietSince time.Time // when the last text was printed, or when the wait began
}

func (p *settingsProgress) show(left string) {
	if left == p.shown || time.Since(p.quietSince) < settingsProgressInterval {
		return
	}

	fmt.Fprintf(p.out, "Waiting. Partitions: %s.\n", left)
	if p.shown == "" {
		fmt.Fprintln(p.out, "The change continues if you stop this command. "+
			"If nothing changes, see holdfast status and holdfast moves.")
	}
	p.shown = left
	p.quietSince = time.Now()
}

// isIncluded reports whether the settings already include a change, so that applying it again would alter nothing.
func isIncluded(change partition.SettingsChange, s partition.Settings) bool {
	again, _ := change.ApplyTo(s) // if the result is invalid, it also differs from s
	return again == s
}
