package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// coordinatorsIn returns the names of the coordinators that are in the given state.
func (d *diagnosis) coordinatorsIn(wantedState string) (names []string) {
	for _, c := range d.out.Cluster.Coordinators {
		if c.State == wantedState {
			names = append(names, cmp.Or(c.ID, c.PeerAddr))
		}
	}
	return names
}

// emptyCoordinators returns the members that another coordinator has found with an empty data directory.
func (d *diagnosis) emptyCoordinators() (ids []string) {
	for _, r := range d.reports() {
		for _, c := range r.Cluster.Coordinators {
			if c.State == stateEmpty && !slices.Contains(ids, c.ID) {
				ids = append(ids, c.ID)
			}
		}
	}
	return ids
}

// checkLeader reports a group without a leader in one finding, with the coordinators that are missing.
func (d *diagnosis) checkLeader() {
	c := &d.out.Cluster
	if c.BootstrapBlocked != "" {
		d.add(blockedBootstrapFinding(c))
		return
	}
	if c.Leader != "" {
		return
	}

	d.add(d.withLeaderlessEffects(d.noLeaderFinding()))
}

// missingCoordinators returns the coordinators that this server cannot reach, or that did not respond in time.
func (d *diagnosis) missingCoordinators() (names []string) {
	for _, c := range d.out.Cluster.Coordinators {
		timedOut := errors.Is(d.coordinators[c.ID].err, context.DeadlineExceeded)
		if c.State == stateUnreachable || timedOut {
			names = append(names, cmp.Or(c.ID, c.PeerAddr))
		}
	}
	return names
}

// noLeaderFinding explains why no coordinator leads, and how to restore a majority.
func (d *diagnosis) noLeaderFinding() Finding {
	c := &d.out.Cluster
	missing := d.missingCoordinators()
	majority := len(c.Coordinators)/2 + 1
	f := Finding{
		Code:     "no-leader",
		Severity: Warning,
		Title:    "No coordinator leads.",
		Runbook:  "Most or all coordinators are down",
		Detail:   "The partition map cannot change.",
		Wait:     "Reads and writes continue.",
		ToDo: "Wait a few seconds for the election. If this persists, read the coordinators' logs, " +
			"and check the network between them.",
		Risk: "If a node fails or restarts now, its partitions serve nothing until a coordinator leads.",
	}
	if !d.out.MapTime.IsZero() {
		f.Since = d.out.MapTime
		f.Detail = fmt.Sprintf("The partition map is %s old, and cannot change.", duration(d.now.Sub(d.out.MapTime)))
	}
	if len(missing) > 0 {
		f.Detail += fmt.Sprintf(" %s cannot reach %s.", d.self, list(missing))
	}

	if reachable := len(c.Coordinators) - len(missing); reachable < majority {
		f.ToDo = fmt.Sprintf("Start %s, with the same data %s. A leader needs %d of the %d coordinators. "+
			"Do not restart nodes until one leads.",
			list(missing), english.PluralWord(len(missing), "directory", "directories"), majority, len(c.Coordinators))
	}

	if empty := d.emptyCoordinators(); len(empty) > 0 {
		f.Detail += listInto(empty,
			" %s has an empty data directory, and no vote.",
			" %s have empty data directories, and no votes.")
		f.ToDo = "Start the other coordinators, with the same data directories. Do not restart nodes until one leads."
		if len(c.Coordinators)-len(empty) < majority {
			f.ToDo = fmt.Sprintf("Restart %s with the old data. If that is lost, rebuild the map from the nodes, "+
				"as the runbook says. Do not restart nodes before that.", list(empty))
			f.Runbook = "Most coordinators are lost"
		}
	}
	return f
}

// withLeaderlessEffects adapts the finding about a missing leader to what this server knows of the consequences.
func (d *diagnosis) withLeaderlessEffects(f Finding) Finding {
	switch {
	case d.hasLeaderReport():
		f.Title = fmt.Sprintf("%s does not hear the leading coordinator, %s.", d.self, d.report.ID)
		f.Detail = "The leader responds over HTTP, so this status may have an old partition map."
		f.Wait = d.self + " keeps retrying."
		f.ToDo = fmt.Sprintf("If this persists, check the network from %s to the coordinators' peer addresses.", d.self)
		f.Risk = ""
	case d.out.Cluster.ID == "": // a coordinator that starts without a leader does not apply its log
		f.Severity = Critical
		f.Wait = "Running nodes keep serving, but a node that starts serves nothing."
		f.Risk = ""
		f.Detail += fmt.Sprintf(" Without a leader, %s does not know the cluster's state. Ask a running node instead.",
			d.self)
	case d.isAllServed():
		f.Title += " All requests are served."
	default:
		f.Wait = "Partitions that reject requests do not recover."
	}
	return f
}

// blockedBootstrapFinding explains why coordinators with empty data directories do not create a cluster.
func blockedBootstrapFinding(c *mapjson.Cluster) Finding {
	f := Finding{Code: "no-leader", Severity: Critical, Wait: "Nothing changes."}
	if len(c.ForeignNodes) > 0 {
		f.Title = "The coordinators have empty data directories, but nodes of a cluster call them."
		f.Detail = sentence("No cluster was created: " + c.BootstrapBlocked)
		f.Runbook = "Most or all coordinators are down"
		f.ToDo = "Stop the coordinators, and start them with their old `--data-dir`. Do not restart nodes before that."
		return f
	}

	f.Title = "The coordinators have empty data directories, and create no cluster."
	f.Detail = "Reason: " + c.BootstrapBlocked
	f.Runbook = "A coordinator waits with an empty directory"
	f.ToDo = "Find out whether the cluster exists on other machines. " +
		"Run `holdfast coordinators bootstrap` only for a new cluster. " +
		"If nodes have data and all coordinators are lost, set `--cluster-id` first, as the runbook says."
	return f
}

// checkOwnMap finds a server that knows of a leader, but lacks its map. A coordinator is in that state after each
// start, until it has applied the log. Its status must not say that the cluster is healthy.
func (d *diagnosis) checkOwnMap() {
	c := &d.out.Cluster
	isCurrent := c.ID != "" && !d.isBehind
	if isCurrent || c.Leader == "" || c.BootstrapBlocked != "" {
		return
	}

	f := Finding{
		Code:     "old-map",
		Severity: Warning,
		Title:    d.self + " does not have the current partition map.",
		Runbook:  "One coordinator lags or fails",
		Detail:   "This status may therefore be incomplete.",
		Wait:     "A server that has just started gets the map within seconds.",
		ToDo: fmt.Sprintf("Ask another server: `holdfast status --server ADDRESS`. "+
			"If this persists, check the disk and the network of %s.", d.self),
	}
	if d.byID[partition.NodeID(d.self)] != nil { // this server is a node
		f.Runbook = "A node is slow"
	}
	d.add(f)
}

// checkCoordinators adds the findings about individual coordinators, provided that the group has a leader.
func (d *diagnosis) checkCoordinators() {
	if !d.hasLeader() {
		return
	}

	d.checkCoordinatorStates()
	d.checkEvenVoters()
}

// checkCoordinatorStates adds one finding for each unhealthy state that a coordinator is in.
func (d *diagnosis) checkCoordinatorStates() {
	add := func(code string, names []string, title string, todo func(name string) string) {
		if len(names) > 0 {
			d.add(Finding{
				Code:     code,
				Severity: Warning,
				Runbook:  "One coordinator lags or fails",
				ToDo:     each(names, todo),
				Title:    listInto(names, "Coordinator %s is ", "Coordinators %s are ") + title,
				Wait:     "The other coordinators keep running, and no request waits for them.",
				Risk:     "Without a majority of the coordinators, no node takes over from one that fails.",
			})
		}
	}

	// checkRejections gives better advice for a coordinator that is rejected.
	down := slices.DeleteFunc(d.coordinatorsIn(stateUnreachable), d.isRejected)
	add("coordinator-down", down, "unreachable.", func(name string) string {
		return fmt.Sprintf("Start %s again, with the same data directory. "+
			"If it exits or runs already, check its log and its network. "+
			"If the directory is lost, start it with an empty one.", name)
	})

	const emptyTitle = "running with an empty data directory, and without a vote."
	add("coordinator-empty", d.coordinatorsIn(stateEmpty), emptyTitle, func(name string) string {
		i := slices.IndexFunc(d.out.Cluster.Coordinators, func(c mapjson.Coordinator) bool { return c.ID == name })
		return fmt.Sprintf("If the directory of %s is lost: `holdfast coordinators replace %[1]s %s`. "+
			"Otherwise restart it with that directory.", name, d.out.Cluster.Coordinators[i].PeerAddr)
	})

	add("coordinator-lags", d.coordinatorsIn(stateLagging), "seconds behind the leader.", func(name string) string {
		return fmt.Sprintf("Check the disk and the network of %s.", name)
	})

	const joiningTitle = "being added, without a vote so far."
	add("coordinator-joins", d.coordinatorsIn(stateJoining), joiningTitle, func(name string) string {
		return fmt.Sprintf("If this persists, rerun `holdfast coordinators add` or `replace` "+
			"to see what %s waits for, or run `holdfast coordinators remove %[1]s`.", name)
	})
}

// checkEvenVoters warns of an even number of voters.
func (d *diagnosis) checkEvenVoters() {
	voters := len(d.out.Cluster.Coordinators) - len(d.coordinatorsIn(stateJoining))
	if voters > 0 && voters%2 == 0 {
		d.add(Finding{
			Code:     "coordinators-even",
			Severity: Warning,
			Runbook:  "One coordinator lags or fails",
			Title:    fmt.Sprintf("The group has %d coordinators.", voters),
			ToDo:     "Complete the change with `holdfast coordinators add` or `holdfast coordinators remove`.",
			Wait:     "The group works.",
			Risk: fmt.Sprintf("A leader needs %d of them, so the group survives no more failures than with one "+
				"coordinator fewer.", voters/2+1),
		})
	}
}

// isRejected reports whether the leader rejects the process with the given name.
func (d *diagnosis) isRejected(name string) bool {
	return slices.ContainsFunc(d.out.Cluster.Rejected, func(p mapjson.RejectedProcess) bool { return p.Name == name })
}

// checkReports warns if no coordinator has responded, because the status then lacks everything that only they know.
func (d *diagnosis) checkReports() {
	hasAsked := len(d.coordinators) > 0
	if !d.hasLeader() || !hasAsked || d.hasReport() { // checkLeader reports a missing leader
		return
	}

	var errs []string
	for _, id := range slices.Sorted(maps.Keys(d.coordinators)) {
		if err := d.coordinators[id].err; err != nil {
			errs = append(errs, "It cannot ask "+err.Error())
		}
	}

	f := Finding{
		Code:     "no-report",
		Severity: Warning,
		Title:    "No coordinator responds over HTTP.",
		Runbook:  silentRunbook,
		Detail: sentences(d.self+" does not know whether the partition map is frozen, a disk is full, "+
			"or a move is stuck.", each(errs, sentence)),
		ToDo: "Ask a coordinator: `holdfast status --server ADDRESS`. " +
			"Check the coordinators' `--advertise-http-addr`, and the firewall.",
	}

	hasPendingRequests := len(errs) < len(d.coordinators)
	if d.isShortWait && hasPendingRequests {
		f.Severity = Info
		f.Title = "No coordinator has responded yet."
		f.ToDo = "Wait a second."
		f.Runbook = ""
	}
	d.add(f)
}

// checkFrozenMap finds coordinators that were recreated, or that have an old map. They freeze their map until an
// operator recovers it from the nodes.
func (d *diagnosis) checkFrozenMap() {
	frozen := d.report.FrozenMap
	if frozen == nil {
		return
	}

	f := Finding{
		Code:     "map-frozen",
		Severity: Warning,
		Nodes:    frozen.Waiting,
		Title:    "The partition map is frozen.",
		Runbook:  "Most coordinators are lost",
		Detail:   "The coordinators were started with `--cluster-id`, or have an older map than the nodes.",
		ToDo: "Start all nodes. To see what is missing: `holdfast recover map --dry-run`. " +
			"To continue: `holdfast recover map`.",
		Wait: "The map stays frozen.",
		Risk: "No node takes over from one that fails, and a node that restarts serves nothing.",
	}

	if n := len(frozen.FrozenPartitions); n > 0 {
		f.Detail += fmt.Sprintf(" %s frozen, because nodes have a newer configuration than the map: %s.",
			plural(n, "partition is", "partitions are"), list(frozen.FrozenPartitions))
	}
	if n := len(frozen.Waiting); n > 0 {
		f.Severity = Critical
		f.Detail += fmt.Sprintf(" %s newer than the map: %s. "+
			"Such a node keeps serving if it has served since its start. Otherwise it waits for the recovery.",
			plural(n, "node is", "nodes are"), list(frozen.Waiting))
	}
	if n := len(frozen.Missing); n > 0 {
		count := plural(n, "node has not reported its replicas", "nodes have not reported their replicas")
		f.Detail += fmt.Sprintf(" %s: %s.", count, list(frozen.Missing))
	}
	d.addCause(f)
}

// checkWaitingStarts finds the nodes that have started and are waiting for the operator's approval.
func (d *diagnosis) checkWaitingStarts() {
	f := Finding{
		Code:     "start-waits",
		Severity: Warning,
		Runbook:  "Restored, copied and moved directories",
		Wait:     "A node that waits serves nothing.",
		Risk:     "If you approve a copy while the original runs, acknowledged writes can be lost.",
	}

	var moved []partition.NodeID
	for _, start := range d.out.WaitingStarts {
		if !start.Conflicting {
			moved = append(moved, start.Node)
		}
	}

	// If several nodes have merely moved, they share one finding.
	single := d.out.WaitingStarts
	if len(moved) > 1 {
		hasMoved := func(start state.UnsettledIncarnation) bool { return !start.Conflicting }
		single = slices.DeleteFunc(slices.Clone(single), hasMoved)
		f.Nodes = moved
		f.Title = fmt.Sprintf("%d nodes run at new addresses, and wait for approval.", len(moved))
		f.Detail = fmt.Sprintf("They are %s. A copy of a cluster looks the same.", list(moved))
		f.ToDo = d.approvalAdvice(moved, "If this is the original, and the earlier processes are stopped: "+
			"`holdfast recover node --all`.")
		d.addCause(f)
	}

	for _, start := range single {
		f.Nodes = []partition.NodeID{start.Node}
		f.Title = fmt.Sprintf("Node %s waits for approval.", start.Node)
		f.Detail = fmt.Sprintf("It runs at a new address, %s, and no other live node has an in-sync replica of some "+
			"of its partitions.", start.PeerAddr)
		if start.Conflicting {
			f.Detail = "Its data directory and the partition map have different histories."
		}
		advice := fmt.Sprintf("If the data directory is the right one, and the earlier process is stopped: "+
			"`holdfast recover node %s --store %v`.", start.Node, start.Store)
		f.ToDo = d.approvalAdvice(f.Nodes, advice)
		d.addCause(f)
	}
}

// approvalAdvice returns the advice to approve the starts of nodes, unless the coordinators may still hear from an
// earlier process. It cannot use ifStatesKnown, which withholds all advice while the map is frozen, because starts need
// approval then too.
func (d *diagnosis) approvalAdvice(nodes []partition.NodeID, advice string) string {
	isUnknown := func(id partition.NodeID) bool { return d.byID[id] != nil && d.byID[id].State == stateUnknown }
	if slices.ContainsFunc(nodes, isUnknown) {
		return "Wait a few seconds: the coordinators do not know yet whether an earlier process runs."
	}
	return advice
}
