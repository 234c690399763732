package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type settingsCommand struct {
	List settingsListCommand `cmd:"" default:"withargs" help:"Show the settings of the cluster."`
	Set  settingsSetCommand  `cmd:"" help:"Change a setting while the cluster serves, and wait until all partitions follow it."`
}

type settingsListCommand struct{ serverFlags }

// Run shows the settings.
func (c *settingsListCommand) Run(ctx context.Context, t *terminal) error {
	var s mapjson.Settings
	if err := c.getFromCoordinators(ctx, "/v1/settings", &s); err != nil {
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
	if left := partitionsLeft(&s, true); left != "" {
		fmt.Fprintf(t.out, "Partitions: %s.\n", left)
	}
	return nil
}

func minInSyncText(s partition.Settings) string {
	if s.FixedMinInSync {
		return fmt.Sprintf("%d (set by hand)", s.MinInSync)
	}
	return fmt.Sprintf("%d (the majority)", s.MinInSync)
}

// partitionsLeft counts the partitions that do not follow the settings yet; "" if all do.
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
	Value  string `arg:"" help:"A number. min-in-sync also takes majority: it then follows the replication factor, as it does by default."`
	Detach bool   `help:"Do not wait until all partitions follow the setting."`
}

// Run changes a setting.
func (c *settingsSetCommand) Run(ctx context.Context, t *terminal) error {
	change, err := parseSetting(c.Name, c.Value)
	if err != nil {
		return usageError(err)
	}
	var done coordinator.AdminResult
	if err := c.apply(ctx, "/v1/settings", change, &done); err != nil {
		return err
	}
	if c.Detach || change.ExpectNodes != nil {
		return c.printResult(t, done, fmt.Sprintf("%s is set to %s. To see whether all partitions follow: holdfast settings", c.Name, c.Value))
	}
	s, err := c.wait(ctx, t.err, change, done.Version)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("Each partition has %s. A write needs %d in sync.", plural(s.ReplicationFactor, "replica", "replicas"), s.MinInSync)
	switch s.MinInSync {
	case s.ReplicationFactor:
		text += " Writes stop when a node fails."
	case 1:
		text += " The loss of one disk may lose acknowledged writes."
	}
	return c.printResult(t, done, text)
}

// parseSetting returns the change that sets one setting.
func parseSetting(name, value string) (change partition.SettingsChange, err error) {
	field := map[string]**int{"replication-factor": &change.ReplicationFactor, "min-in-sync": &change.MinInSync, "expect-nodes": &change.ExpectNodes}[name]
	n, err := strconv.Atoi(value)
	switch {
	case name == "partitions":
		return change, errors.New("the number of partitions is fixed: create a cluster with another number, and restore a backup into it")
	case field == nil:
		return change, fmt.Errorf("setting %q: want replication-factor, min-in-sync or expect-nodes", name)
	case name == "min-in-sync" && value == "majority":
		n = partition.FollowMajority
	case err != nil || n < 1:
		return change, fmt.Errorf("%s %q: want a number of 1 or more", name, value)
	}
	*field = &n
	return change, nil
}

// progressInterval is the shortest time between two lines about the partitions that are left.
const progressInterval = 2 * time.Second

// wait returns the settings when all partitions follow the change that was applied in this version of the map, and
// every primary acts on such a map. An error says that the wait failed; the command was applied in any case.
func (c *settingsSetCommand) wait(ctx context.Context, progress io.Writer, change partition.SettingsChange, version uint64) (partition.Settings, error) {
	unknown := func(err error) error {
		return exitError{fmt.Errorf("%s is set, but may not hold yet: %w; to follow the change: holdfast settings", c.Name, err), exitOutcomeUnknown}
	}
	followed := false
	shown := ""
	for respondedAt, shownAt := time.Now(), time.Now(); ; {
		var s mapjson.Settings
		switch err := c.getFromCoordinators(ctx, "/v1/settings", &s); {
		case err != nil && time.Since(respondedAt) > c.Timeout:
			return s.Settings, unknown(err)
		case err != nil, s.Version < version:
		case !isInEffect(change, s.Settings):
			return s.Settings, exitError{fmt.Errorf("%s has another value now, because another command replaced this one", c.Name), exitPrecondition}
		default:
			respondedAt = time.Now()
			left := partitionsLeft(&s, change.ReplicationFactor != nil)
			if !followed {
				version = s.Version
			}
			if followed = left == ""; followed && s.AdoptedVersion >= version {
				return s.Settings, nil
			}
			if left = cmp.Or(left, "some primaries have not adopted the change"); left != shown && time.Since(shownAt) >= progressInterval {
				fmt.Fprintf(progress, "Waiting. Partitions: %s.\n", left)
				if shown == "" {
					fmt.Fprintln(progress, "The cluster continues without this command. If nothing changes, see holdfast status and holdfast moves.")
				}
				shown = left
				shownAt = time.Now()
			}
		}
		if !wait.Sleep(ctx, pollInterval) {
			return s.Settings, unknown(ctx.Err())
		}
	}
}

// isInEffect reports whether the settings have the values of a change.
func isInEffect(change partition.SettingsChange, s partition.Settings) bool {
	again, _ := change.ApplyTo(s) // invalid settings differ too
	return again == s
}
