package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type statusCommand struct {
	serverFlags
}

// Run prints the state of the cluster. It exits with exitDegraded if the cluster is degraded.
func (c *statusCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	s, err := cluster.Status(ctx)
	if err != nil {
		return err
	}

	if c.JSON {
		if err := printJSON(t.out, s); err != nil {
			return err
		}
	} else {
		printStatus(t.out, s)
	}

	if s.IsDegraded() {
		return silentExit(exitDegraded)
	}
	return nil
}

func printStatus(w io.Writer, s *status.Status) {
	c := &s.Cluster
	clusterExists := c.ID != ""
	if clusterExists {
		fmt.Fprintf(w, "Cluster %s, application %s, cluster version %d, map version %d\n\n",
			c.ID, safeText(c.Application), c.ClusterVersion, c.MapVersion)
	}

	fmt.Fprintf(w, "Coordinators  %s\n", coordinatorStates(c))
	title := "Nodes"
	for i := range s.Nodes {
		fmt.Fprintf(w, "%-12s  %s\n", title, nodeState(&s.Nodes[i]))
		title = "" // only the first node's line carries the title
	}
	if clusterExists {
		fmt.Fprintf(w, "Partitions    %d with %s each; a write needs %d in sync\n", s.Served.Partitions,
			plural(c.Settings.ReplicationFactor, "replica", "replicas"), c.Settings.MinInSync)
	}
	if c.Application == state.DataNodeApplication {
		fmt.Fprintf(w, "Backups       %s\n", backupsText(s))
		if window := windowText(s); window != "" {
			fmt.Fprintf(w, "Restorable    %s\n", window)
		}
	}
	if s.Standby != nil {
		fmt.Fprintf(w, "Standby       %s\n", safeText(s.Standby.String()))
	}

	if s.Summary != "" {
		fmt.Fprintf(w, "\n%s\n", s.Summary)
	}
	for i := range s.Findings {
		printFinding(w, &s.Findings[i])
	}
}

var severityNames = map[status.Severity]string{
	status.Critical: "Critical",
	status.Warning:  "Warning",
	status.Info:     "Note",
}

// printFinding prints a failure, a bad setting or a note, with advice on what to do about it.
func printFinding(w io.Writer, f *status.Finding) {
	fmt.Fprintf(w, "\n%s: %s\n", severityNames[f.Severity], safeText(f.Title))
	if !f.Since.IsZero() {
		fmt.Fprintf(w, "  Since: %s\n", f.Since.Local().Format("2006-01-02 15:04:05 MST"))
	}

	printLine := func(label, text string) {
		if text != "" {
			fmt.Fprintf(w, "  %s%s\n", label, safeText(strings.ReplaceAll(text, "\n", "; ")))
		}
	}
	printLine("", f.Detail)
	printLine("To do: ", f.ToDo)
	printLine("If you wait: ", f.Wait)
	printLine("Risk: ", f.Risk)
	printLine("Runbook: ", f.Runbook)
}

// coordinatorStates lists the coordinators on one line, as in "c1 (leader), c2, c3".
func coordinatorStates(c *mapjson.Cluster) string {
	var states []string
	for _, member := range c.Coordinators {
		text := cmp.Or(member.ID, member.PeerAddr)
		switch {
		case member.ID != "" && member.ID == c.Leader:
			text += " (leader)"
		case member.State != mapjson.CoordinatorFollower && member.State != mapjson.CoordinatorLeader:
			// Only an unusual state is worth printing.
			text += " (" + string(member.State) + ")"
		}
		states = append(states, text)
	}
	return strings.Join(states, ", ")
}

// membershipText calls a node drained once it has no replicas, although its membership remains "draining".
func membershipText(m partition.Membership, replicas int) string {
	if m == partition.Draining && replicas == 0 {
		return "drained"
	}
	return m.String()
}

// nodeState describes a node and its replicas on one line.
func nodeState(n *status.Node) string {
	text := fmt.Sprintf("%s is %s", n.ID, n.State) // the reason appears among the findings
	if n.Membership != partition.Active {
		text += ", " + membershipText(n.Membership, n.Replicas+n.Learners) + ","
	}
	if n.Zone != "" {
		text += " in zone " + quoteWord(n.Zone)
	}

	text = fmt.Sprintf("%s at %s: primary of %s, %s in sync", text, safeText(nodeAddress(&n.Node)),
		plural(n.Primaries, "partition", "partitions"), plural(n.Replicas, "replica", "replicas"))
	if len(n.Metadata) > 0 {
		text += "; " + pairList(n.Metadata)
	}
	return text
}
