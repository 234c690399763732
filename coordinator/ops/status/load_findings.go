package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// checkHotKeys reports hot keys by their partitions, because seeing a key's name requires the permission to list it.
func (d *diagnosis) checkHotKeys() {
	hot := d.nodesWhere(func(n *Node) bool { return n.Stats != nil && n.Stats.HotPartition != nil })
	if len(hot) == 0 {
		return
	}

	var partitions []partition.ID
	isListed := map[partition.ID]bool{}
	for _, id := range hot {
		if p := d.byID[id].Stats.HotPartition.Partition; !isListed[p] {
			partitions = append(partitions, p)
			isListed[p] = true
		}
	}

	d.add(Finding{
		Code:     "hot-key",
		Severity: Info,
		Nodes:    hot,
		Runbook:  "A key is hot",
		Title:    listInto(partitions, "A key in %s is hot.", "Keys in %s are hot."),
		Detail: d.eachNode(hot, func(n *Node) string {
			key := n.Stats.HotPartition
			return fmt.Sprintf("At %s, one key of %v gets %.0f requests per second, %.0f %% of all.",
				n.ID, key.Partition, key.Requests, 100*key.Share)
		}),
		ToDo: "Find the key under Hot keys in the console, or with `GET /v1/hot-keys`. " +
			"If clients read it, let them cache or watch it. If they write it, split it into several keys.",
		Wait: "Holdfast does not spread one key over more nodes, so adding nodes does not help.",
		Risk: "Other keys of the same partition get slower.",
	})
}

// checkOldLocks reports the keys that transactions keep locked, and the partitions that the locks wait for.
func (d *diagnosis) checkOldLocks() {
	nodes := d.nodesWhere(func(n *Node) bool { return n.Stats != nil && len(n.Stats.OldLocks) > 0 })
	if len(nodes) == 0 {
		return
	}

	var awaited []partition.ID
	var details []string
	var oldest time.Duration
	for _, id := range nodes {
		for _, l := range d.byID[id].Stats.OldLocks {
			cause := l.Home // the partition that decides whether the transaction commits
			waitsFor := cause.String()
			if c, ok := d.local.Map.Partition(l.Partition); ok && len(c.Replicas) < c.MinInSync {
				cause = l.Partition // the partition cannot log the end of its own lock
				waitsFor = "more in-sync replicas"
			}

			awaited = append(awaited, cause)
			oldest = max(oldest, time.Duration(l.Age))
			keys := plural(l.LockedKeys, "locked key", "locked keys")
			details = append(details, fmt.Sprintf("At %s, %v has %s; its oldest lock has waited %s for %s.",
				id, l.Partition, keys, duration(time.Duration(l.Age)), waitsFor))
		}
	}

	slices.Sort(awaited)
	names := list(slices.Compact(awaited))
	d.add(Finding{
		Code:     "old-locks",
		Severity: Warning,
		Nodes:    nodes,
		Since:    d.now.Add(-oldest).Truncate(time.Second),
		Runbook:  "Keys stay locked",
		Title:    fmt.Sprintf("Transactions keep keys locked while they wait for %s.", names),
		Detail:   each(details, sentence),
		ToDo: fmt.Sprintf("Make %s available for writes, and reachable from %s. Other findings may name the cause.",
			names, list(nodes)),
		Wait: "The locks end a few seconds after that. " +
			"They never expire, because their transactions may have committed.",
		Risk: "Reads and writes of the locked keys fail with status 503.",
	})
}

// failingNodes returns the nodes whose clients keep getting errors.
func (d *diagnosis) failingNodes() []partition.NodeID {
	return d.nodesWhere(func(n *Node) bool { return n.Stats != nil && n.Stats.Failures != nil })
}

// checkFailingRequests reports clients' errors unless another finding already explains them. Because it looks at the
// effect, it covers causes that no other check detects.
func (d *diagnosis) checkFailingRequests() {
	nodes := d.failingNodes()
	const code = "requests-fail"
	if len(nodes) == 0 {
		return
	}
	if slices.ContainsFunc(d.out.Findings, func(f Finding) bool { return f.Severity == Critical }) {
		// The requests still fail, so no event may announce the end of this finding.
		d.out.superseded = append(d.out.superseded, code)
		return
	}

	var longest time.Duration
	var statuses []int
	for _, id := range nodes {
		failures := d.byID[id].Stats.Failures
		longest = max(longest, time.Duration(failures.Age))
		statuses = append(statuses, failures.Statuses...)
	}

	slices.Sort(statuses)
	d.add(Finding{
		Code:     code,
		Severity: Critical,
		Nodes:    nodes,
		Since:    d.now.Add(-longest).Truncate(time.Second),
		Runbook:  "Requests keep failing",
		Title:    fmt.Sprintf("Requests at %s fail with status %s.", list(nodes), list(slices.Compact(statuses))),
		Detail: d.eachNode(nodes, func(n *Node) string {
			failures := n.Stats.Failures
			return fmt.Sprintf("At %s, %s failed in %s.",
				n.ID, plural(failures.Count, "request has", "requests have"), duration(time.Duration(failures.Age)))
		}),
		ToDo: "Read the error that a client gets: it names the cause. Other findings may name it too.",
		Wait: "This finding ends a few seconds after the last failure.",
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
