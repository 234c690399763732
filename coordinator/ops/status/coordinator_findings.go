package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/dustin/go-humanize/english"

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
	for _, r := range reportsOf(d.coordinators) {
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
	missing := d.missingCoordinators()
	empty := d.emptyCoordinators()
	f := Finding{
		Code:     "no-leader",
		Severity: Warning,
		Title:    "No coordinator leads.",
		Detail:   "The partition map cannot change.",
		Wait:     "Reads and writes continue.",
		Risk:     "If a node fails or restarts now, its partitions serve nothing until a coordinator leads.",
	}
	f.ToDo, f.Runbook = noLeaderAdvice(len(d.out.Cluster.Coordinators), missing, empty)

	if !d.out.MapTime.IsZero() {
		f.Since = d.out.MapTime
		f.Detail = fmt.Sprintf("The partition map is %s old, and cannot change.", duration(d.now.Sub(d.out.MapTime)))
	}
	if len(missing) > 0 {
		f.Detail += fmt.Sprintf(" %s cannot reach %s.", d.self, list(missing))
	}
	if len(empty) > 0 {
		f.Detail += listInto(empty,
			" %s has an empty data directory, and no vote.",
			" %s have empty data directories, and no votes.")
	}
	return f
}

// noLeaderAdvice returns what to do about a group of the given size in which some coordinators are missing or have
// empty data directories. The advice about empty directories takes precedence.
func noLeaderAdvice(size int, missing, empty []string) (todo, runbook string) {
	majority := size/2 + 1
	runbook = "Most or all coordinators are down"
	switch {
	case len(empty) > 0 && size-len(empty) < majority:
		todo = fmt.Sprintf("Restart %s with the old data. If that is lost, rebuild the map from the nodes, "+
			"as the runbook says. Do not restart nodes before that.", list(empty))
		runbook = "Most coordinators are lost"
	case len(empty) > 0:
		todo = "Start the other coordinators, with the same data directories. Do not restart nodes until one leads."
	case size-len(missing) < majority:
		todo = fmt.Sprintf("Start %s, with the same data %s. A leader needs %d of the %d coordinators. "+
			"Do not restart nodes until one leads.",
			list(missing), english.PluralWord(len(missing), "directory", "directories"), majority, size)
	default:
		todo = "Wait a few seconds for the election. If this persists, read the coordinators' logs, " +
			"and check the network between them."
	}
	return todo, runbook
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
	// checkRejections gives better advice for a coordinator that is rejected.
	down := slices.DeleteFunc(d.coordinatorsIn(stateUnreachable), d.isRejected)
	d.addCoordinatorFinding("coordinator-down", down, "unreachable.", downCoordinatorAdvice)

	d.addCoordinatorFinding("coordinator-empty", d.coordinatorsIn(stateEmpty),
		"running with an empty data directory, and without a vote.", d.emptyCoordinatorAdvice)
	d.addCoordinatorFinding("coordinator-lags", d.coordinatorsIn(stateLagging),
		"seconds behind the leader.", laggingCoordinatorAdvice)
	d.addCoordinatorFinding("coordinator-joins", d.coordinatorsIn(stateJoining),
		"being added, without a vote so far.", joiningCoordinatorAdvice)
}

// addCoordinatorFinding adds one warning for the named coordinators, if there are any. titleEnd completes the sentence
// "Coordinator c1 is".
func (d *diagnosis) addCoordinatorFinding(code string, names []string, titleEnd string, advice func(string) string) {
	if len(names) == 0 {
		return
	}

	d.add(Finding{
		Code:     code,
		Severity: Warning,
		Runbook:  "One coordinator lags or fails",
		ToDo:     each(names, advice),
		Title:    listInto(names, "Coordinator %s is ", "Coordinators %s are ") + titleEnd,
		Wait:     "The other coordinators keep running, and no request waits for them.",
		Risk:     "Without a majority of the coordinators, no node takes over from one that fails.",
	})
}

func downCoordinatorAdvice(name string) string {
	return fmt.Sprintf("Start %s again, with the same data directory. "+
		"If it exits or runs already, check its log and its network. "+
		"If the directory is lost, start it with an empty one.", name)
}

func (d *diagnosis) emptyCoordinatorAdvice(name string) string {
	i := slices.IndexFunc(d.out.Cluster.Coordinators, func(c mapjson.Coordinator) bool { return c.ID == name })
	return fmt.Sprintf("If the directory of %s is lost: `holdfast coordinators replace %[1]s %s`. "+
		"Otherwise restart it with that directory.", name, d.out.Cluster.Coordinators[i].PeerAddr)
}

func laggingCoordinatorAdvice(name string) string {
	return fmt.Sprintf("Check the disk and the network of %s.", name)
}

func joiningCoordinatorAdvice(name string) string {
	return fmt.Sprintf("If this persists, rerun `holdfast coordinators add` or `replace` "+
		"to see what %s waits for, or run `holdfast coordinators remove %[1]s`.", name)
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
