package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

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

	if machine, ids := d.machineOfMostCoordinators(); machine != "" {
		f.Title = sentences(f.Title, fmt.Sprintf("No coordinator can lead if machine %s fails.", machine))
		f.Detail = sentences(f.Detail, fmt.Sprintf("Coordinators %s share machine %s.", list(ids), machine))
		f.Risk = sentences(f.Risk, "Without a leader, no node takes over from one that fails.")
	}

	if f.Title != "" { // without a title, neither of the two risks applies
		d.add(f)
	}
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

// A node is dominant if it carries over half of the load, and more than unevenFactor times its fair share by weight.
// That is harmless as long as the load stays below busyRequests or busyCPU.
const (
	unevenFactor = 1.75
	busyRequests = 500 // per second
	busyCPU      = 0.5 // cores
)

// checkLoadBalance finds a node that gets most requests of the clients, or does most of the work for them.
func (d *diagnosis) checkLoadBalance() {
	f := Finding{
		Code:     "uneven-load",
		Severity: Info,
		Runbook:  "One node has most of the load",
		Risk:     "That node limits the throughput of the cluster, and adding nodes does not help.",
	}

	receiver, requests := d.dominantNode(func(s *Stats) float64 { return s.Requests })
	worker, cpu := d.dominantNode(func(s *Stats) float64 { return s.CPUUsed })
	switch {
	case requests < busyRequests:
		return
	case receiver != nil:
		f.Nodes = []partition.NodeID{receiver.ID}
		f.Title = fmt.Sprintf("Node %s gets most of the requests.", receiver.ID)
		f.Detail = fmt.Sprintf("Clients send it %.0f of %.0f requests per second.", receiver.Stats.Requests, requests)
		f.ToDo = "Give the clients the addresses of all nodes, or check the load balancer."
	case worker != nil && worker.Stats.CPUUsed >= busyCPU:
		f.Nodes = []partition.NodeID{worker.ID}
		f.Title = fmt.Sprintf("Node %s does most of the work.", worker.ID)
		f.Detail = fmt.Sprintf("It uses %.1f CPU cores, and all nodes together use %.1f.", worker.Stats.CPUUsed, cpu)
		f.ToDo = "Find the busiest partitions under Hot keys in the console. Spread their keys over more hash tags."
	default:
		return
	}
	d.add(f)
}

// dominantNode returns the node that carries most of a load, or nil, and the total load of the responding nodes.
func (d *diagnosis) dominantNode(load func(*Stats) float64) (dominant *Node, total float64) {
	weights := 0.0
	for i := range d.out.Nodes {
		if n := &d.out.Nodes[i]; n.Stats != nil {
			total += load(n.Stats)
			weights += float64(n.Weight)
			if dominant == nil || load(n.Stats) > load(dominant.Stats) {
				dominant = n
			}
		}
	}

	if weights == 0 { // this includes the case that no node has responded, in which dominant is nil
		return nil, total
	}

	const half = 0.5
	unevenShare := unevenFactor * float64(dominant.Weight) / weights
	if load(dominant.Stats) <= total*max(half, unevenShare) {
		return nil, total
	}
	return dominant, total
}

// settingValues lists servers by the name and then by the value of a setting.
type settingValues map[string]map[string][]string

func (v settingValues) add(server, name, value string) {
	if v[name] == nil {
		v[name] = map[string][]string{}
	}
	v[name][value] = append(v[name][value], server)
}

// describe returns a sentence with the values of a setting.
func (v settingValues) describe(name string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(v[name])) {
		parts = append(parts, value+" at "+list(v[name][value]))
	}
	return fmt.Sprintf("%s is %s.", name, strings.Join(parts[:min(len(parts), maxListed)], "; "))
}

// checkEqualSettings finds the settings that differ between servers although they should not.
func (d *diagnosis) checkEqualSettings() {
	values := settingValues{}
	for i := range d.out.Nodes {
		id := string(d.out.Nodes[i].ID)
		if r := d.nodes[id].value; r != nil {
			for flag, value := range r.Settings {
				values.add(id, "`--"+flag+"`", value)
			}
		}
	}
	for _, r := range reportsOf(d.coordinators) {
		values.add(r.ID, "`--replace-after`", time.Duration(r.ReplaceAfter).String())
	}

	isUniform := func(name string) bool { return len(values[name]) == 1 }
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), isUniform)
	if len(names) > 0 {
		d.add(Finding{
			Code:     "settings-differ",
			Severity: Info,
			Runbook:  "Settings differ between servers",
			Title:    fmt.Sprintf("The servers differ in %s.", list(names)),
			Detail:   each(names, values.describe),
			ToDo:     "Give all servers the same value, and restart the changed ones in turn.",
			Risk:     "The cluster's behaviour depends on which server gets a request, or leads.",
		})
	}
}
