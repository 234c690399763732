package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type statusCommand struct {
	serverFlags
}

// clusterStatus is the JSON output of status.
type clusterStatus struct {
	Cluster         mapjson.Cluster `json:"cluster"`
	Nodes           []mapjson.Node  `json:"nodes"`
	Partitions      int             `json:"partitions"`
	UnderReplicated []partition.ID  `json:"under_replicated"`  // these have fewer replicas in sync than the replication factor
	BelowMinInSync  []partition.ID  `json:"below_min_in_sync"` // these have too few replicas in sync for writes
	WithoutPrimary  []partition.ID  `json:"without_primary"`   // these serve no reads and no writes
	// MapBehind says whether the coordinators went back to an old partition map, and what
	// holdfast recover-map would do. It is null if no coordinator answered.
	MapBehind *coordinator.MapRecovery `json:"map_behind"`
	// UnsettledIncarnations are starts of nodes that wait for holdfast accept-start.
	UnsettledIncarnations []state.UnsettledIncarnation `json:"unsettled_incarnations"`
	StuckMoves            []mapjson.Move               `json:"stuck_moves"`
	MovesPaused           bool                         `json:"moves_paused"` // a pause is not a fault
	// InsecureServers run with --insecure, as their addresses in the map show. Cluster.Security is that of the
	// server that answered.
	InsecureServers []string `json:"insecure_servers"`
	Reasons         []string `json:"reasons"` // why the cluster is degraded; empty if it is healthy
	Remarks         []string `json:"remarks"` // what an operator should know, but is no fault

	noRoom, notReplaced []partition.NodeID       // mapjson.Moves explains both
	primaries           map[partition.NodeID]int // number of partitions with their primary on a node
	replicas            map[partition.NodeID]int // number of replicas in sync on a node
}

// Run prints the state of the cluster. The exit code is 6 if it is degraded.
func (c *statusCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	s, err := getClusterStatus(ctx, server, c.serverFlags)
	if err != nil {
		return err
	}
	if c.JSON {
		err = printJSON(t.out, s)
	} else {
		s.print(t.out)
	}
	if err == nil && len(s.Reasons) > 0 {
		return exitCode(exitDegraded)
	}
	return err
}

// isUnknown reports whether a coordinator answered that has started without a leader. It has applied nothing of its
// log yet, so its map is empty.
func (s *clusterStatus) isUnknown() bool { return s.Cluster.ID == "" && s.Cluster.Leader == "" }

func (s *clusterStatus) print(w io.Writer) {
	c := s.Cluster
	if s.isUnknown() {
		fmt.Fprint(w, "The coordinator that answered does not know the cluster's state, because no coordinator leads.\n\n")
	} else if c.ID == "" {
		fmt.Fprint(w, "No cluster has been created yet.\n\n")
	} else {
		fmt.Fprintf(w, "Cluster %s, application %s, map version %d\n\n", c.ID, c.Application, c.Version)
	}
	fmt.Fprintf(w, "Coordinators  %s\n", coordinatorStates(&c))
	for i := range s.Nodes {
		title := ""
		if i == 0 {
			title = "Nodes"
		}
		fmt.Fprintf(w, "%-12s  %s\n", title, s.nodeState(&s.Nodes[i]))
	}
	if c.Security == mapjson.SecurityNone || len(s.InsecureServers) > 0 {
		servers := cmp.Or(shortList(s.InsecureServers), "the server that answered")
		fmt.Fprintf(w, "Security      none at %s: started with --insecure, without TLS and authorization\n", servers)
	}
	if !s.isUnknown() {
		writes := fmt.Sprintf("a write needs %d in sync", c.Settings.MinInSync)
		if c.Settings.MinInSync == c.Settings.ReplicationFactor {
			writes += ", so writes stop when a node fails"
		}
		fmt.Fprintf(w, "Partitions    %d with %s each; %s\n", s.Partitions, plural(c.Settings.ReplicationFactor, "replica", "replicas"), writes)
	}
	fmt.Fprintln(w)
	for _, r := range s.Remarks {
		fmt.Fprintln(w, r)
	}
	if len(s.Reasons) == 0 {
		fmt.Fprintln(w, "Healthy: every partition has a primary, and all replicas are in sync.")
		return
	}
	fmt.Fprintln(w, "Degraded:")
	for _, r := range s.Reasons {
		fmt.Fprintf(w, "  - %s\n", r)
	}
}

func coordinatorStates(c *mapjson.Cluster) string {
	var states []string
	for _, one := range c.Coordinators {
		text := cmp.Or(one.ID, one.PeerAddr)
		switch {
		case one.ID != "" && one.ID == c.Leader:
			text += " (leader)"
		case one.State != "follower" && one.State != "leader":
			text += " (" + one.State + ")"
		}
		states = append(states, text)
	}
	return strings.Join(states, ", ")
}

func (s *clusterStatus) nodeState(n *mapjson.Node) string {
	text := fmt.Sprintf("%s is %s", n.ID, n.State)
	if n.Membership != partition.Active {
		text += ", " + n.Membership.String() + ","
	}
	if n.Zone != "" {
		text += " in zone " + n.Zone
	}
	text = fmt.Sprintf("%s at %s: primary of %s, %s in sync", text, nodeAddress(n),
		plural(s.primaries[n.ID], "partition", "partitions"), plural(s.replicas[n.ID], "replica", "replicas"))
	if len(n.Metadata) > 0 {
		text += "; " + pairList(n.Metadata)
	}
	return text
}
