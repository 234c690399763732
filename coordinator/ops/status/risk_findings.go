package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
)

// The findings of this file are notes. A risk may be intended, and scripts that wait for a healthy cluster must end.

const singleFailureRunbook = "One failure can stop writes"

// checkZones finds the zones that have so many replicas of a partition that the others are fewer than min-in-sync.
// Learners count, because the finding is about the placement: a node that is down has its own.
func (d *diagnosis) checkZones() {
	m := d.local.Map
	hasOtherZone := slices.ContainsFunc(m.Nodes, func(n partition.Node) bool { return n.Zone != m.Nodes[0].Zone })
	if !hasOtherZone || m.Settings.MinInSync == m.Settings.ReplicationFactor { // checkSettings reports the latter
		return
	}
	stopped := map[string]int{}
	inZone := map[string]int{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		replicas := slices.Concat(c.Replicas, c.Learners)
		clear(inZone)
		for _, r := range replicas {
			if n := d.byID[r.Node]; n != nil && n.Zone != "" {
				inZone[n.Zone]++
			}
		}
		for zone, count := range inZone {
			if count > 1 && len(replicas)-count < c.MinInSync {
				stopped[zone]++
			}
		}
	}
	zones := slices.Sorted(maps.Keys(stopped))
	if len(zones) == 0 {
		return
	}
	spare := m.Settings.ReplicationFactor - m.Settings.MinInSync
	d.add(Finding{
		Code: "zone-risk", Severity: Info, Runbook: singleFailureRunbook, Nodes: d.nodesWhere(func(n *Node) bool { return stopped[n.Zone] > 0 }),
		Title: fmt.Sprintf(english.PluralWord(len(zones), "Writes stop if zone %s fails.", "Writes stop if one of the zones %s fails."), list(zones)),
		Detail: each(zones, func(zone string) string {
			return fmt.Sprintf("Without zone %s, %d of %d partitions have too few replicas for a write.", zone, stopped[zone], len(m.Partitions))
		}),
		ToDo: fmt.Sprintf("Run nodes in at least %d zones, and check the `--zone` of each.",
			(m.Settings.ReplicationFactor+spare-1)/spare),
		Wait: "If there are enough zones, moves spread the replicas: see `holdfast moves plan`.",
		Risk: "Those partitions reject writes until the zone returns, or other nodes get its replicas.",
	})
}

// A node has most of the load if it has over half of it, and unevenFactor times the share of its weight. A load below
// busyRequests per second, or below busyCPU cores, is no risk for one node.
const unevenFactor, busyRequests, busyCPU = 1.75, 500, 0.5

// checkLoadBalance finds a node that gets most requests of the clients, or does most of the work for them.
func (d *diagnosis) checkLoadBalance() {
	f := Finding{
		Code: "uneven-load", Severity: Info, Runbook: "One node has most of the load",
		Risk: "That node limits the throughput of the cluster, and adding nodes does not help.",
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

// dominantNode returns the node that has most of a load, or nil, and the sum of the nodes that have responded.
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
	if weights == 0 || load(dominant.Stats) <= total*max(0.5, unevenFactor*float64(dominant.Weight)/weights) {
		return nil, total
	}
	return dominant, total
}

// settingValues has the servers with each value of each setting.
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

// checkEqualSettings finds the settings that should be the same at all servers, and are not.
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
	for _, r := range d.reports() {
		values.add(r.ID, "`--replace-after`", time.Duration(r.ReplaceAfter).String())
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(name string) bool { return len(values[name]) == 1 })
	if len(names) > 0 {
		d.add(Finding{
			Code: "settings-differ", Severity: Info, Runbook: "Settings differ between servers",
			Title: fmt.Sprintf("The servers differ in %s.", list(names)), Detail: each(names, values.describe),
			ToDo: "Give all servers the same value, and restart the changed ones in turn.",
			Risk: "The cluster's behaviour depends on which server gets a request, or leads.",
		})
	}
}
