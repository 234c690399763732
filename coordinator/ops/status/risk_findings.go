package status

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// The findings in this file are only notes, because a risk may be intentional and must not block scripts that wait for
// a healthy cluster. MachineRisk is the exception, since a scheduler may cause it without any operator's consent.

const singleFailureRunbook = "One failure can stop writes"

// countStopped returns, for each failure domain, how many partitions would reject writes after losing several replicas
// in it. domainOf returns "" for a node outside any domain. Learners count as replicas, because this is about the
// placement; a node that is down is reported separately.
func (d *diagnosis) countStopped(domainOf func(*Node) string) map[string]int {
	m := d.local.Map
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
			if n := d.byID[r.Node]; n != nil && domainOf(n) != "" {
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

// MachineRisk is the code of the finding of checkMachines.
const MachineRisk = "machine-risk"

// checkMachines finds the machines whose loss would stop writes, or leave the coordinators without a majority.
func (d *diagnosis) checkMachines() {
	stopped := d.countStopped(func(n *Node) string { return n.Machine })
	machines := slices.Sorted(maps.Keys(stopped))
	quorumMachine, voters := d.machineOfMostCoordinators()
	if len(machines) == 0 && quorumMachine == "" {
		return
	}

	f := Finding{
		Code:     MachineRisk,
		Severity: Warning,
		Runbook:  singleFailureRunbook,
		Nodes:    d.nodesWhere(func(n *Node) bool { return stopped[n.Machine] > 0 }),
		ToDo:     "Run them on different machines, and check the `--machine` of each.",
		Wait:     "Nothing changes.",
	}

	if len(machines) > 0 {
		f.Title = listInto(machines, "Writes stop if machine %s fails.", "Writes stop if one of the machines %s fails.")
		f.Detail = each(machines, func(machine string) string {
			nodes := d.nodesWhere(func(n *Node) bool { return n.Machine == machine })
			return fmt.Sprintf("%s share machine %s. "+
				"Without it, %d of %d partitions have too few replicas for a write.",
				list(nodes), machine, stopped[machine], len(d.local.Map.Partitions))
		})
		f.Wait = "If there are enough machines, moves spread the replicas: see `holdfast moves plan`."
		f.Risk = "Those partitions reject writes until the machine returns, or other nodes get copies."
	}

	if quorumMachine != "" {
		f.Title = sentences(f.Title, fmt.Sprintf("No coordinator can lead if machine %s fails.", quorumMachine))
		f.Detail = sentences(f.Detail, fmt.Sprintf("Coordinators %s share machine %s.", list(voters), quorumMachine))
		f.Risk = sentences(f.Risk, "Without a leader, no node takes over from one that fails.")
	}
	d.add(f)
}

// machineOfMostCoordinators returns a machine that runs several voters and whose loss would cost the majority, or "".
func (d *diagnosis) machineOfMostCoordinators() (machine string, ids []string) {
	voters := 0
	onMachine := map[string][]string{}
	for _, c := range d.out.Cluster.Coordinators {
		if c.State == stateJoining {
			continue
		}
		voters++
		if r := d.coordinators[c.ID].value; r != nil && r.Machine != "" {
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

// checkZones finds the zones whose loss would stop writes.
func (d *diagnosis) checkZones() {
	m := d.local.Map
	hasSeveralZones := slices.ContainsFunc(m.Nodes, func(n partition.Node) bool { return n.Zone != m.Nodes[0].Zone })
	if !hasSeveralZones {
		return
	}

	stopped := d.countStopped(func(n *Node) string { return n.Zone })
	zones := slices.Sorted(maps.Keys(stopped))
	if len(zones) == 0 {
		return
	}

	spare := m.Settings.ReplicationFactor - m.Settings.MinInSync   // above 0, or countStopped would have found nothing
	minZones := (m.Settings.ReplicationFactor + spare - 1) / spare // no zone may hold more than the spare replicas
	d.add(Finding{
		Code:     "zone-risk",
		Severity: Info,
		Runbook:  singleFailureRunbook,
		Nodes:    d.nodesWhere(func(n *Node) bool { return stopped[n.Zone] > 0 }),
		Title:    listInto(zones, "Writes stop if zone %s fails.", "Writes stop if one of the zones %s fails."),
		Detail: each(zones, func(zone string) string {
			return fmt.Sprintf("Without zone %s, %d of %d partitions have too few replicas for a write.",
				zone, stopped[zone], len(m.Partitions))
		}),
		ToDo: fmt.Sprintf("Run nodes in at least %d zones, and check the `--zone` of each.", minZones),
		Wait: "If there are enough zones, moves spread the replicas: see `holdfast moves plan`.",
		Risk: "Those partitions reject writes until the zone returns, or other nodes get copies.",
	})
}
