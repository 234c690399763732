package health

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// checkHotKeys reports hot keys by their partitions, because seeing a key's name requires the permission to list it.
func checkHotKeys(v *view) findings {
	hot := v.nodesWhere(func(n *node) bool { return n.Stats != nil && n.Stats.HotPartition != nil })
	if len(hot) == 0 {
		return nil
	}

	var partitions []partition.ID
	isListed := map[partition.ID]bool{}
	for _, id := range hot {
		if p := v.byID[id].Stats.HotPartition.Partition; !isListed[p] {
			partitions = append(partitions, p)
			isListed[p] = true
		}
	}

	return findings{{
		Code:     "hot-key",
		Severity: status.Info,
		Nodes:    hot,
		Runbook:  "A key is hot",
		Title:    listInto(partitions, "A key in %s is hot.", "Keys in %s are hot."),
		Detail: v.eachNode(hot, func(n *node) string {
			key := n.Stats.HotPartition
			return fmt.Sprintf("At %s, one key of %v gets %.0f requests per second, %.0f %% of all.",
				n.ID, key.Partition, key.Requests, 100*key.Share)
		}),
		ToDo: "Find the key under Hot keys in the console, or with `GET /v1/hot-keys`. " +
			"If clients read it, let them cache or watch it. If they write it, split it into several keys.",
		Wait: "Holdfast does not spread one key over more nodes, so adding nodes does not help.",
		Risk: "Other keys of the same partition get slower.",
	}}
}

// checkOldLocks reports the keys that transactions keep locked, and the partitions that the locks wait for.
func checkOldLocks(v *view) findings {
	nodes := v.nodesWhere(func(n *node) bool { return n.Stats != nil && len(n.Stats.OldLocks) > 0 })
	if len(nodes) == 0 {
		return nil
	}

	var awaited []partition.ID
	var details []string
	var oldest time.Duration
	for _, id := range nodes {
		for _, l := range v.byID[id].Stats.OldLocks {
			cause := l.Home // the partition that decides whether the transaction commits
			waitsFor := cause.String()
			if c, ok := v.Map.Partition(l.Partition); ok && len(c.Replicas) < c.MinInSync {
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
	return findings{{
		Code:     "old-locks",
		Severity: status.Warning,
		Nodes:    nodes,
		Since:    v.now.Add(-oldest).Truncate(time.Second),
		Runbook:  "Keys stay locked",
		Title:    fmt.Sprintf("Transactions keep keys locked while they wait for %s.", names),
		Detail:   each(details, sentence),
		ToDo: fmt.Sprintf("Make %s available for writes, and reachable from %s. Other findings may name the cause.",
			names, list(nodes)),
		Wait: "The locks end a few seconds after that. " +
			"They never expire, because their transactions may have committed.",
		Risk: "Reads and writes of the locked keys fail with status 503.",
	}}
}

// checkFailingRequests looks at the clients' errors, so it covers causes that no other check detects.
func checkFailingRequests(v *view) findings {
	nodes := v.failingNodes()
	if len(nodes) == 0 {
		return nil
	}

	var longest time.Duration
	var statuses []int
	for _, id := range nodes {
		failures := v.byID[id].Stats.Failures
		longest = max(longest, time.Duration(failures.Age))
		statuses = append(statuses, failures.Statuses...)
	}

	slices.Sort(statuses)
	return findings{{
		Code:     "requests-fail",
		Severity: status.Critical,
		Nodes:    nodes,
		Since:    v.now.Add(-longest).Truncate(time.Second),
		Runbook:  "Requests keep failing",
		Title:    fmt.Sprintf("Requests at %s fail with status %s.", list(nodes), list(slices.Compact(statuses))),
		Detail: v.eachNode(nodes, func(n *node) string {
			failures := n.Stats.Failures
			return fmt.Sprintf("At %s, %s failed in %s.",
				n.ID, plural(failures.Count, "request has", "requests have"), duration(time.Duration(failures.Age)))
		}),
		ToDo: "Read the error that a client gets: it names the cause. Other findings may name it too.",
		Wait: "This finding ends a few seconds after the last failure.",
	}}
}

// A node is dominant if it carries over half of the load, and more than unevenFactor times its fair share by weight.
// That is harmless as long as the load stays below busyRequests or busyCPU.
const (
	unevenFactor = 1.75
	busyRequests = 500 // per second
	busyCPU      = 0.5 // cores
)

// checkLoadBalance finds a node that gets most requests of the clients, or does most of the work for them.
func checkLoadBalance(v *view) findings {
	f := status.Finding{
		Code:     "uneven-load",
		Severity: status.Info,
		Runbook:  "One node has most of the load",
		Risk:     "That node limits the throughput of the cluster, and adding nodes does not help.",
	}

	receiver, requests := dominantNode(v, func(s *status.Stats) float64 { return s.Requests })
	worker, cpu := dominantNode(v, func(s *status.Stats) float64 { return s.CPUUsed })
	switch {
	case requests < busyRequests:
		return nil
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
		return nil
	}
	return findings{f}
}

// dominantNode returns the node that carries most of a load, or nil, and the total load of the responding nodes.
func dominantNode(v *view, load func(*status.Stats) float64) (dominant *node, total float64) {
	weights := 0.0
	for _, n := range v.nodes {
		if n.Stats != nil {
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

// tooManyConnections is the code both of a server's error response and of the finding about it.
const tooManyConnections = "too-many-connections"

// isAtLimit reports whether a server has rejected a request because of its limit of connections.
func isAtLimit(err error) bool {
	statusErr, isStatusErr := errors.AsType[*httprelay.StatusError](err)
	return isStatusErr && statusErr.Code == tooManyConnections
}

// connectionPressure describes a server that is at or near its limit of connections.
type connectionPressure struct {
	severity status.Severity
	detail   string
	hasEased bool // the server has rejected connections, but has few now
}

// connectionPressureOf returns nil if a node has connections to spare.
func connectionPressureOf(v *view, n *node) *connectionPressure {
	if isAtLimit(v.nodeResponses[string(n.ID)].err) {
		detail := fmt.Sprintf("%s has rejected a connection of %s.", n.ID, v.self)
		return &connectionPressure{severity: status.Critical, detail: detail}
	}
	stats := n.Stats
	if stats == nil {
		return nil
	}

	if stats.RejectedConnections > 0 {
		detail := fmt.Sprintf("%s has %d of %d connections, and has rejected %d in the last minute.",
			n.ID, stats.Connections, stats.MaxConnections, stats.RejectedConnections)
		// A server already rejects an end user who holds half of the limit. If less than a quarter is in use now,
		// the excess connections must have been closed since.
		if 4*stats.Connections < stats.MaxConnections {
			return &connectionPressure{severity: status.Info, detail: detail, hasEased: true}
		}
		return &connectionPressure{severity: status.Critical, detail: detail}
	}

	if stats.MaxConnections > 0 && 10*stats.Connections >= 9*stats.MaxConnections { // 90 % are in use
		detail := fmt.Sprintf("%s has %d of %d connections.", n.ID, stats.Connections, stats.MaxConnections)
		return &connectionPressure{severity: status.Info, detail: detail}
	}
	return nil
}

// checkConnections reports the servers that reject connections, or are close to doing so.
func checkConnections(v *view) findings {
	var names, details []string
	var firstAddr string // the advice uses the first server as its example
	severity := status.Info
	hasEased := false
	add := func(name, addr string, pressure connectionPressure) {
		if len(names) == 0 {
			firstAddr = addr
		}
		names = append(names, name)
		details = append(details, pressure.detail)
		hasEased = hasEased || pressure.hasEased
		if severity != status.Critical && pressure.severity != status.Info {
			severity = pressure.severity
		}
	}

	// A server at its limit may also reject the request for its stats, which is just as good evidence.
	var nodes []partition.NodeID
	for _, n := range v.nodes {
		if pressure := connectionPressureOf(v, n); pressure != nil {
			add(string(n.ID), n.HTTPAddr, *pressure)
			nodes = append(nodes, n.ID)
		}
	}

	for _, c := range v.Cluster.Coordinators {
		if isAtLimit(v.coordinators[c.ID].err) {
			detail := fmt.Sprintf("Coordinator %s has rejected a connection of %s.", c.ID, v.self)
			add(c.ID, c.HTTPAddr, connectionPressure{severity: status.Warning, detail: detail})
		}
	}
	if len(names) == 0 {
		return nil
	}

	title := list(names) + " " + english.PluralWord(len(names), "has", "have")
	switch {
	case severity != status.Info:
		title += " too many connections, and new clients get status 429."
	case hasEased:
		title += " been at or near the limit of connections in the last minute."
	default:
		title += " come close to the limit of connections."
	}

	_, port, _ := net.SplitHostPort(firstAddr)
	todo := fmt.Sprintf("Find the client on the machine of %s: `ss -tn state established 'sport = :%s'`. "+
		"Make it reuse its connections, or spread the clients over more nodes. "+
		"To allow more at a node, restart it with a higher `--max-connections` or memory limit.", names[0], port)

	return findings{{
		Code:     tooManyConnections,
		Severity: severity,
		Nodes:    nodes,
		Runbook:  "Too many connections",
		Title:    title,
		Detail:   each(details, sentence),
		ToDo:     todo,
		Wait: "Open connections still work. New ones get status 429 until others are closed, " +
			"or have been idle for `--http-idle-timeout`.",
	}}
}

var unsupportedTexts = map[status.UnsupportedReason]string{
	status.UnsupportedCommand:  "Holdfast lacks the command or an option",
	status.UnsupportedDatabase: "the client has named a database that is not available",
	status.UnsupportedDisabled: "the node's settings disable it",
	status.UnsupportedKey:      "its script has not declared the key",
	status.UnsupportedLimit:    "it exceeds a limit of Holdfast",
	status.UnsupportedNested:   "it cannot run in a transaction or a script",
}

// nameOfUse returns a text such as "CLIENT TRACKING from role shop".
func nameOfUse(u status.UnsupportedUse) string {
	name := strings.ToUpper(strings.ReplaceAll(u.Command, "|", " "))
	if u.Command == status.OtherCommand {
		name = "unknown commands"
	}
	if u.Role != "" {
		name += " from role " + u.Role
	}
	return name
}

// checkUnsupportedCommands reports the unsupported commands that Redis clients send, the most frequent first.
func checkUnsupportedCommands(v *view) findings {
	var nodes []partition.NodeID
	counts := map[status.UnsupportedUse]int{}
	for _, n := range v.nodes {
		if report := n.report; report != nil && len(report.Unsupported) > 0 {
			nodes = append(nodes, n.ID)
			for _, u := range report.Unsupported {
				counts[u.UnsupportedUse] += u.Count
			}
		}
	}
	if len(nodes) == 0 {
		return nil
	}

	uses := slices.SortedFunc(maps.Keys(counts), func(a, b status.UnsupportedUse) int {
		return cmp.Or(
			cmp.Compare(counts[b], counts[a]),
			cmp.Compare(a.Command, b.Command),
			cmp.Compare(a.Role, b.Role),
			cmp.Compare(a.Reason, b.Reason),
		)
	})
	names := map[string]bool{}
	for _, u := range uses {
		names[nameOfUse(u)] = true
	}

	return findings{{
		Code:     "unsupported-commands",
		Severity: status.Info,
		Nodes:    nodes,
		Runbook:  "Redis commands are rejected",
		Title:    fmt.Sprintf("Redis clients get the error UNSUPPORTED for %s.", list(slices.Sorted(maps.Keys(names)))),
		Detail: each(uses, func(u status.UnsupportedUse) string {
			reason := cmp.Or(unsupportedTexts[u.Reason], string(u.Reason))
			return fmt.Sprintf("%s of %s: %s.", plural(counts[u], "rejection", "rejections"), nameOfUse(u), reason)
		}),
		ToDo: "Find the application, and change its settings or its commands. " +
			"The error message that it receives explains the details.",
		Wait: fmt.Sprintf("This note ends %s after the last rejection.", duration(status.UnsupportedLifetime)),
		Risk: "An application that ignores the error runs without its cache, lock or rate limit.",
	}}
}

const (
	// nearlyFullCollectionBytes is 90 % of the size limit of a collection.
	nearlyFullCollectionBytes = (1 << 20) * 9 / 10
)

func largestCollections(v *view) (largest status.LargeCollections) {
	for _, n := range v.nodes {
		if n.report != nil {
			for _, c := range n.report.LargeCollections {
				largest.Add(c)
			}
		}
	}
	return largest
}

// checkLargeCollections finds the collections that approach their size limit. The finding names no keys, because all
// callers share the diagnosis and the leader records it in events.
func checkLargeCollections(largest status.LargeCollections) findings {
	if len(largest) == 0 {
		return nil
	}

	count := plural(len(largest), "Redis collection exceeds", "Redis collections exceed")
	if len(largest) == status.MaxLargeCollections {
		count = "At least " + count
	}

	severity := status.Info
	title := count + " half of the limit of 1 MiB."
	if largest[0].Bytes >= nearlyFullCollectionBytes {
		severity = status.Warning
		title = "A Redis collection has reached 90 % of the limit of 1 MiB."
	}

	listNone := func(string) bool { return false } // withKeys adds the names for each caller
	return findings{{
		Code:     status.LargeCollectionsCode,
		Severity: severity,
		Runbook:  "A collection is nearly full",
		Title:    title,
		Detail:   describeCollections(largest, listNone),
		ToDo:     "If a collection keeps growing, remove old elements, or split it over several keys.",
		Risk:     "At 1,024 KiB, each command that adds to the collection fails with UNSUPPORTED.",
	}}
}

func describeCollections(l status.LargeCollections, mayList func(key string) bool) string {
	return each(l.VisibleTo(mayList), func(c status.LargeCollection) string {
		if c.StoredKey() == "" {
			return fmt.Sprintf("A key in %v that you may not list takes %d KiB.", c.Partition, c.Bytes>>10)
		}

		db, name, _ := database.Split([]byte(c.StoredKey()))
		quoted := strings.ReplaceAll(strconv.QuoteToGraphic(string(name)), "`", `\x60`) // backticks mark commands
		return fmt.Sprintf("The key %s in database %d takes %d KiB.", quoted, db, c.Bytes>>10)
	})
}

// withKeys returns a copy of the status that names the large collections which a caller may list.
func (d *diagnosis) withKeys(mayList func(key string) bool) *status.Status {
	named := d.Status
	named.Findings = slices.Clone(d.Findings)
	for i := range named.Findings {
		if f := &named.Findings[i]; f.Code == status.LargeCollectionsCode {
			f.Detail = describeCollections(d.largeCollections, mayList)
		}
	}
	return &named
}
