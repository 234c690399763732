package status

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/partition"
)

// tooManyConnections is the code both of a server's error response and of the finding about it.
const tooManyConnections = "too-many-connections"

// isAtLimit reports whether a server has rejected a request because of its limit of connections.
func isAtLimit(err error) bool {
	statusErr, isStatusErr := errors.AsType[*httprelay.StatusError](err)
	return isStatusErr && statusErr.Code == tooManyConnections
}

// connectionPressure describes a server that is at or near its limit of connections.
type connectionPressure struct {
	severity Severity
	detail   string
	hasEased bool // the server has rejected connections, but has few now
}

// connectionPressureOf returns nil if a node has connections to spare.
func (d *diagnosis) connectionPressureOf(n *Node) *connectionPressure {
	if isAtLimit(d.nodes[string(n.ID)].err) {
		detail := fmt.Sprintf("%s has rejected a connection of %s.", n.ID, d.self)
		return &connectionPressure{severity: Critical, detail: detail}
	}
	stats := n.Stats
	if stats == nil {
		return nil
	}

	if stats.RejectedConnections > 0 {
		detail := fmt.Sprintf("%s has %d of %d connections, and has rejected %d in the last minute.",
			n.ID, stats.Connections, stats.MaxConnections, stats.RejectedConnections)
		// A server already rejects a client address that holds half of the limit. If less than a quarter is in use now,
		// the excess connections must have been closed since.
		if 4*stats.Connections < stats.MaxConnections {
			return &connectionPressure{severity: Info, detail: detail, hasEased: true}
		}
		return &connectionPressure{severity: Critical, detail: detail}
	}

	if stats.MaxConnections > 0 && 10*stats.Connections >= 9*stats.MaxConnections { // 90 % are in use
		detail := fmt.Sprintf("%s has %d of %d connections.", n.ID, stats.Connections, stats.MaxConnections)
		return &connectionPressure{severity: Info, detail: detail}
	}
	return nil
}

// crowdedServers collects the servers that are at or near their limits of connections.
type crowdedServers struct {
	names, addrs, details []string // these have one element for each server

	nodes    []partition.NodeID // the servers that are nodes
	severity Severity           // the worst severity of any server
	hasEased bool               // the pressure on at least one server has eased
}

func (s *crowdedServers) add(name, addr string, pressure connectionPressure) {
	s.names = append(s.names, name)
	s.addrs = append(s.addrs, addr)
	s.details = append(s.details, pressure.detail)
	s.hasEased = s.hasEased || pressure.hasEased
	if s.severity != Critical && pressure.severity != Info {
		s.severity = pressure.severity
	}
}

func (s *crowdedServers) title() string {
	serversHave := list(s.names) + " " + english.PluralWord(len(s.names), "has", "have")
	switch {
	case s.severity != Info:
		return serversHave + " too many connections, and new clients get status 429."
	case s.hasEased:
		return serversHave + " been at or near the limit of connections in the last minute."
	default:
		return serversHave + " come close to the limit of connections."
	}
}

// findCrowdedServers examines the nodes and the coordinators. A server at its limit may also reject the request for
// its stats, which is just as good evidence.
func (d *diagnosis) findCrowdedServers() *crowdedServers {
	servers := &crowdedServers{severity: Info}
	for i := range d.out.Nodes {
		n := &d.out.Nodes[i]
		if pressure := d.connectionPressureOf(n); pressure != nil {
			servers.add(string(n.ID), n.HTTPAddr, *pressure)
			servers.nodes = append(servers.nodes, n.ID)
		}
	}

	for _, c := range d.out.Cluster.Coordinators {
		if isAtLimit(d.coordinators[c.ID].err) {
			detail := fmt.Sprintf("Coordinator %s has rejected a connection of %s.", c.ID, d.self)
			servers.add(c.ID, c.HTTPAddr, connectionPressure{severity: Warning, detail: detail})
		}
	}
	return servers
}

// checkConnections reports the servers that reject connections, or are close to doing so.
func (d *diagnosis) checkConnections() {
	servers := d.findCrowdedServers()
	if len(servers.names) == 0 {
		return
	}

	_, port, _ := net.SplitHostPort(servers.addrs[0])
	todo := fmt.Sprintf("Find the client on the machine of %s: `ss -tn state established 'sport = :%s'`. "+
		"Make it reuse its connections, or spread the clients over more nodes. "+
		"If the limit of a node is below 10,000, raise its memory limit, which allows one connection for each MiB, "+
		"or restart it with `ulimit -n 32768`.", servers.names[0], port)

	d.add(Finding{
		Code:     tooManyConnections,
		Severity: servers.severity,
		Nodes:    servers.nodes,
		Runbook:  "Too many connections",
		Title:    servers.title(),
		Detail:   each(servers.details, sentence) + " The clients at one address get at most half of the limit.",
		ToDo:     todo,
		Wait: "Open connections still work. New ones get status 429 until others are closed, " +
			"or have been idle for `--http-idle-timeout`.",
	})
}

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

// saturatedShare is the DiskSaturation at which a node counts as limited by its disk.
const saturatedShare = 0.5

// checkDiskSaturation reports the nodes whose requests queue for the disk.
func (d *diagnosis) checkDiskSaturation() {
	nodes := d.nodesWhere(func(n *Node) bool {
		return n.Stats != nil && n.Stats.DiskSaturation.Max() >= saturatedShare
	})
	if len(nodes) == 0 {
		return
	}

	d.add(Finding{
		Code:     "disk-saturated",
		Severity: Warning,
		Nodes:    nodes,
		Runbook:  "A node is limited by its disk",
		Title:    listInto(nodes, "Node %s is limited by its disk.", "Nodes %s are limited by their disks."),
		Detail: d.eachNode(nodes, func(n *Node) string {
			s := n.Stats.DiskSaturation
			if s.Writes >= saturatedShare {
				return fmt.Sprintf("At %s, writes wait for flushes %.0f %% of the time.", n.ID, 100*s.Writes)
			}
			return fmt.Sprintf("At %s, requests for keys outside the page cache queue %.0f %% of the time.",
				n.ID, 100*s.Reads)
		}),
		ToDo: "Add memory for the page cache, use disks with more IOPS, or add nodes. " +
			"If a bulk load is the cause, wait for it to finish.",
		Wait: "Reads of cached keys stay fast. Other requests are served at the rate of the disk.",
		Risk: "With more load, requests that need the disk get status 429.",
	})
}

// A disk counts as slower if its sync time exceeds that of the others by both this factor and this margin.
const (
	slowerDiskFactor = 3
	slowerDiskMargin = 10 * time.Millisecond
)

// usualSyncTime returns the sync time with which a slow disk is compared. That requires the stats of two nodes.
func (d *diagnosis) usualSyncTime() (usual time.Duration, isKnown bool) {
	var times []time.Duration
	for i := range d.out.Nodes {
		if s := d.out.Nodes[i].Stats; s != nil && s.SyncTime > 0 {
			times = append(times, time.Duration(s.SyncTime))
		}
	}
	if len(times) < 2 {
		return 0, false
	}

	// A slower disk is compared with the lower median of the others. It sorts above that median, so leaving out the
	// last time has the same effect as leaving out its own.
	slices.Sort(times)
	others := times[:len(times)-1]
	return others[(len(others)-1)/2], true
}

// checkSlowerDisks finds the disks that delay writes, but not enough for their replicas to be removed (rule C7).
func (d *diagnosis) checkSlowerDisks() {
	usual, isKnown := d.usualSyncTime()
	if !isKnown {
		return
	}

	limit := max(slowerDiskFactor*usual, usual+slowerDiskMargin)
	nodes := d.nodesWhere(func(n *Node) bool {
		hasWarning := n.State != stateLive || len(n.ReportedSlowBy) > 0
		return !hasWarning && n.Stats != nil && time.Duration(n.Stats.SyncTime) >= limit
	})
	if len(nodes) == 0 {
		return
	}

	d.add(Finding{
		Code:     "slower-disk",
		Severity: Info,
		Nodes:    nodes,
		Runbook:  "A disk is slower than the others",
		Title:    listInto(nodes, "The disk of node %s is", "The disks of nodes %s are") + " slower than the others.",
		Detail: d.eachNode(nodes, func(n *Node) string {
			return fmt.Sprintf("An fsync takes %d ms at %s.", time.Duration(n.Stats.SyncTime).Milliseconds(), n.ID)
		}) + fmt.Sprintf(" At other nodes it takes %d ms.", usual.Milliseconds()),
		ToDo: fmt.Sprintf("Check the disk of %s, for example with `iostat -x 1`. "+
			"Compare its type and its limits with those of the other disks.", d.listWithHosts(nodes)),
		Wait: "Holdfast removes replicas only from a node that takes at least 100 ms, " +
			"and ten times as long as the others.",
		Risk: "A write waits for every in-sync replica, so it is as slow as the slowest of their disks.",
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
