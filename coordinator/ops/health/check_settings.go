package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// checkSpareReplicas finds the settings under which the failure of a single node stops writes.
func checkSpareReplicas(v *view) findings {
	m := v.Map
	switch s := m.Settings; {
	case s.ReplicationFactor == 1:
		commands := "`holdfast settings set replication-factor 3`"
		if s.FixedMinInSync { // otherwise min-in-sync follows the majority by itself
			commands += " and `holdfast settings set min-in-sync majority`"
		}
		return findings{{
			Code:     "single-replica",
			Severity: status.Info,
			Title:    "Each key has only one copy.",
			Runbook:  singleFailureRunbook,
			Detail:   "The replication factor is 1.",
			ToDo:     "Nothing, if the data may be lost. Otherwise run three nodes, then " + commands + ".",
			Risk:     "While a node is down, its partitions serve nothing. If its disk is lost, so are its keys.",
		}}
	case m.ClusterID != "" && s.MinInSync == s.ReplicationFactor:
		return findings{{
			Code:     "no-spare-replica",
			Severity: status.Info,
			Title:    "Writes stop when a node fails.",
			Runbook:  singleFailureRunbook,
			Detail: fmt.Sprintf("Each partition has %s, and a write needs %d in sync.",
				plural(s.ReplicationFactor, "replica", "replicas"), s.MinInSync),
			ToDo: "Nothing, if that is intended. " +
				"Otherwise start enough nodes, and raise the replication factor above min-in-sync: " +
				"`holdfast settings set replication-factor N`.",
		}}
	}
	return nil
}

// checkPendingMinInSync counts the partitions whose min-in-sync does not match the cluster's setting yet.
func checkPendingMinInSync(v *view) findings {
	m := v.Map
	noAdoptedVersion := func(*partition.Node) uint64 { return 0 } // the count does not depend on these versions
	if n := mapjson.SettingsOf(m, noAdoptedVersion).OtherMinInSync; n > 0 {
		return findings{{
			Code:     "min-in-sync-pending",
			Severity: status.Info,
			Runbook:  movesRunbook,
			Title: fmt.Sprintf("Min-in-sync %d does not hold yet for %s.",
				m.Settings.MinInSync, plural(n, "partition", "partitions")),
			ToDo: "Nothing, unless this persists. `holdfast settings` and `holdfast moves` show the progress.",
			Wait: "A partition gets a higher min-in-sync when its replicas are copied, " +
				"and enough of them are in sync.",
		}}
	}
	return nil
}

// settingValues lists servers by the name and then by the value of a setting.
type settingValues map[string]map[string][]string

func (v settingValues) add(server, name, value string) {
	if v[name] == nil {
		v[name] = map[string][]string{}
	}
	v[name][value] = append(v[name][value], server)
}

func (v settingValues) describe(name string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(v[name])) {
		parts = append(parts, value+" at "+list(v[name][value]))
	}
	return fmt.Sprintf("%s is %s.", name, strings.Join(parts[:min(len(parts), maxListed)], "; "))
}

// checkEqualSettings finds the settings that differ between servers although they should not.
func checkEqualSettings(v *view) findings {
	values := settingValues{}
	for _, n := range v.nodes {
		if r := n.report; r != nil {
			for flag, value := range r.Settings {
				values.add(string(n.ID), "`--"+flag+"`", value)
			}
		}
	}
	for _, r := range reportsOf(v.coordinators) {
		values.add(r.ID, "`--replace-after`", time.Duration(r.ReplaceAfter).String())
	}

	isUniform := func(name string) bool { return len(values[name]) == 1 }
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), isUniform)
	if len(names) > 0 {
		return findings{{
			Code:     "settings-differ",
			Severity: status.Info,
			Runbook:  "Settings differ between servers",
			Title:    fmt.Sprintf("The servers differ in %s.", list(names)),
			Detail:   each(names, values.describe),
			ToDo:     "Give all servers the same value, and restart the changed ones in turn.",
			Risk:     "The cluster's behaviour depends on which server gets a request, or leads.",
		}}
	}
	return nil
}

// The findings about single failures are only notes, because a risk may be intentional and must not block scripts
// that wait for a healthy cluster. MachineRisk is the exception, since a scheduler may cause it
// without any operator's consent.

const singleFailureRunbook = "One failure can stop writes"

// countStopped returns, for each failure domain, how many partitions would reject writes after losing several replicas
// in it. domainOf returns "" for a node outside any domain. Learners count as replicas, because this is about the
// placement; a node that is down is reported separately.
func countStopped(v *view, domainOf func(*node) string) map[string]int {
	m := v.Map
	if m.Settings.MinInSync == m.Settings.ReplicationFactor {
		return nil // the loss of any node stops writes, which checkSpareReplicas reports
	}

	stopped := map[string]int{}
	inDomain := map[string]int{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		replicas := slices.Concat(c.Replicas, c.Learners)
		clear(inDomain)
		for _, r := range replicas {
			if n := v.byID[r.Node]; n != nil && domainOf(n) != "" {
				inDomain[domainOf(n)]++
			}
		}

		for domain, count := range inDomain {
			if count > 1 && len(replicas)-count < c.MinInSync {
				stopped[domain]++
			}
		}
	}
	return stopped
}

// checkMachines finds the machines whose loss would stop writes, or leave the coordinators without a majority.
func checkMachines(v *view) findings {
	stopped := countStopped(v, func(n *node) string { return n.Machine })
	machines := slices.Sorted(maps.Keys(stopped))
	quorumMachine, voters := machineOfMostCoordinators(v)
	if len(machines) == 0 && quorumMachine == "" {
		return nil
	}

	f := status.Finding{
		Code:     status.MachineRisk,
		Severity: status.Warning,
		Runbook:  singleFailureRunbook,
		Nodes:    v.nodesWhere(func(n *node) bool { return stopped[n.Machine] > 0 }),
		ToDo:     "Run them on different machines, and check the `--machine` of each.",
		Wait:     "Nothing changes.",
	}

	if len(machines) > 0 {
		f.Title = listInto(machines, "Writes stop if machine %s fails.", "Writes stop if one of the machines %s fails.")
		f.Detail = each(machines, func(machine string) string {
			nodes := v.nodesWhere(func(n *node) bool { return n.Machine == machine })
			return fmt.Sprintf("%s share machine %s. "+
				"Without it, %d of %d partitions have too few replicas for a write.",
				list(nodes), machine, stopped[machine], len(v.Map.Partitions))
		})
		f.Wait = "If there are enough machines, moves spread the replicas: see `holdfast moves plan`."
		f.Risk = "Those partitions reject writes until the machine returns, or other nodes get copies."
	}

	if quorumMachine != "" {
		f.Title = sentences(f.Title, fmt.Sprintf("No coordinator can lead if machine %s fails.", quorumMachine))
		f.Detail = sentences(f.Detail, fmt.Sprintf("Coordinators %s share machine %s.", list(voters), quorumMachine))
		f.Risk = sentences(f.Risk, "Without a leader, no node takes over from one that fails.")
	}
	return findings{f}
}

// machineOfMostCoordinators returns a machine that runs several voters and whose loss would cost the majority, or "".
func machineOfMostCoordinators(v *view) (machine string, ids []string) {
	voters := 0
	onMachine := map[string][]string{}
	for _, c := range v.Cluster.Coordinators {
		if c.State == mapjson.CoordinatorJoining {
			continue
		}
		voters++
		if r := v.coordinators[c.ID].value; r != nil && r.Machine != "" {
			onMachine[r.Machine] = append(onMachine[r.Machine], c.ID)
		}
	}

	for _, machine := range slices.Sorted(maps.Keys(onMachine)) {
		if ids := onMachine[machine]; len(ids) > 1 && voters-len(ids) < partition.Majority(voters) {
			return machine, ids
		}
	}
	return "", nil
}

// checkPlaceNames finds zones and machines with invisible characters, which earlier releases accepted.
func checkPlaceNames(v *view) findings {
	var nodes []partition.NodeID
	var details []string
	for i := range v.Map.Nodes {
		n := &v.Map.Nodes[i]
		hasBadName := partition.CheckPlaceName(n.Zone) != nil || partition.CheckPlaceName(n.Machine) != nil
		if hasBadName && n.Membership != partition.Replaced {
			nodes = append(nodes, n.ID)
			details = append(details, fmt.Sprintf("Node %s has the zone %q and the machine %q.", n.ID, n.Zone, n.Machine))
		}
	}
	for _, r := range reportsOf(v.coordinators) {
		if partition.CheckPlaceName(r.Machine) != nil {
			details = append(details, fmt.Sprintf("Coordinator %s has the machine %q.", r.ID, r.Machine))
		}
	}
	if len(details) == 0 {
		return nil
	}

	return findings{{
		Code:     "invisible-characters",
		Severity: status.Warning,
		Runbook:  singleFailureRunbook,
		Nodes:    nodes,
		Title:    "The name of a zone or a machine has invisible characters.",
		Detail:   each(details, func(detail string) string { return detail }),
		ToDo:     "Correct `--zone` or `--machine`, and restart the server. Check its scripts for Windows line ends.",
		Risk:     "The name counts as a separate place, so several replicas of a partition may be in the real one.",
	}}
}

// checkZones finds the zones whose loss would stop writes.
func checkZones(v *view) findings {
	m := v.Map
	hasSeveralZones := slices.ContainsFunc(m.Nodes, func(n partition.Node) bool { return n.Zone != m.Nodes[0].Zone })
	if !hasSeveralZones {
		return nil
	}

	stopped := countStopped(v, func(n *node) string { return n.Zone })
	zones := slices.Sorted(maps.Keys(stopped))
	if len(zones) == 0 {
		return nil
	}

	spare := m.Settings.ReplicationFactor - m.Settings.MinInSync   // above 0, or countStopped would have found nothing
	minZones := (m.Settings.ReplicationFactor + spare - 1) / spare // no zone may hold more than the spare replicas
	return findings{{
		Code:     "zone-risk",
		Severity: status.Info,
		Runbook:  singleFailureRunbook,
		Nodes:    v.nodesWhere(func(n *node) bool { return stopped[n.Zone] > 0 }),
		Title:    listInto(zones, "Writes stop if zone %s fails.", "Writes stop if one of the zones %s fails."),
		Detail: each(zones, func(zone string) string {
			return fmt.Sprintf("Without zone %s, %d of %d partitions have too few replicas for a write.",
				zone, stopped[zone], len(m.Partitions))
		}),
		ToDo: fmt.Sprintf("Run nodes in at least %d zones, and check the `--zone` of each.", minZones),
		Wait: "If there are enough zones, moves spread the replicas: see `holdfast moves plan`.",
		Risk: "Those partitions reject writes until the zone returns, or other nodes get copies.",
	}}
}
