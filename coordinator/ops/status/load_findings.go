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
