package partition

import (
	"slices"
)

// level divides nodes into failure domains of one kind: zones, or machines. In this file, a node is an index into the
// list that newSpread received, and a set is a list of the nodes that hold the replicas of one partition.
type level struct {
	kind   string   // "zone" or "machine"
	domain []int    // the domain of each node
	names  []string // the name of each domain
	limit  int      // the maximum number of a partition's replicas in one domain
}

// domainKey identifies a failure domain within its level.
type domainKey struct {
	zone, name string
	node       NodeID // set only for a node whose machine is unknown
}

func zoneKey(n *Node) domainKey { return domainKey{name: n.Zone} }

// machineKey includes the zone, so that every machine lies within one zone even if two zones use the same name.
func machineKey(n *Node) domainKey {
	if n.Machine == "" {
		return domainKey{node: n.ID}
	}
	return domainKey{zone: n.Zone, name: n.Machine}
}

// IsWeakened reports whether a partition whose replicas are on the nodes in now breaks the rule "No move weakens a
// partition" of DESIGN.md, on its way from start to goal. All these nodes must be in the map.
func (m *Map) IsWeakened(start, now, goal []NodeID) bool {
	startNodes := m.findNodes(start)
	goalNodes := m.findNodes(goal)
	nodes := m.findNodes(now)

	for _, keyOf := range [2]func(*Node) domainKey{zoneKey, machineKey} {
		atStart := countByDomain(startNodes, keyOf)
		atGoal := countByDomain(goalNodes, keyOf)
		counts := countByDomain(nodes, keyOf)
		if len(counts) < min(len(atStart), len(atGoal)) {
			return true
		}

		for domain, count := range counts {
			if count > max(atStart[domain], atGoal[domain]) {
				return true
			}
		}
	}
	return false
}

func (m *Map) findNodes(ids []NodeID) []*Node {
	nodes := make([]*Node, len(ids))
	for i, id := range ids {
		nodes[i], _ = m.Node(id)
	}
	return nodes
}

func countByDomain(nodes []*Node, keyOf func(*Node) domainKey) map[domainKey]int {
	counts := map[domainKey]int{}
	for _, n := range nodes {
		counts[keyOf(n)]++
	}
	return counts
}

// newLevel puts nodes with the same key into the same domain. The limit starts at one replica.
func newLevel(kind string, nodes []*Node, keyOf func(*Node) domainKey) level {
	l := level{kind: kind, limit: 1}
	domains := map[domainKey]int{}
	for _, n := range nodes {
		key := keyOf(n)
		if _, seen := domains[key]; !seen {
			domains[key] = len(l.names)
			l.names = append(l.names, key.name)
		}
		l.domain = append(l.domain, domains[key])
	}
	return l
}

// count returns how many nodes of a set are in a domain.
func (l *level) count(set []int, domain int) (count int) {
	for _, n := range set {
		if l.domain[n] == domain {
			count++
		}
	}
	return count
}

// isExceeded reports whether a node's domain contains too many members of set.
func (l *level) isExceeded(set []int, node int) bool { return l.count(set, l.domain[node]) > l.limit }

// spread limits how many replicas of a partition may share a failure domain. Each domain lies within one domain of
// the previous level. Zones come first, followed by machines only if two nodes share a machine.
type spread []level

// newSpread returns the smallest limits that leave room for factor replicas: 1 if there are enough domains.
// The limit for zones is minimized first. There must be at least factor nodes.
//
// Nodes without a zone form one zone. A node without a machine counts as a machine of its own.
func newSpread(nodes []*Node, factor int) spread {
	s := spread{newLevel("zone", nodes, zoneKey)}
	machines := newLevel("machine", nodes, machineKey)
	if len(machines.names) < len(nodes) {
		s = append(s, machines)
	}

	for i := range s {
		for !s[:i+1].hasRoomFor(factor) {
			s[i].limit++
		}
	}
	return s
}

// hasRoomFor reports whether factor replicas fit within the limits. A greedy choice suffices: because the domains
// nest, all maximal sets of nodes are the same size.
func (s spread) hasRoomFor(factor int) bool {
	var set []int
	for n := 0; n < len(s[0].domain) && len(set) < factor; n++ {
		if s.allows(set, n, noNode) {
			set = append(set, n)
		}
	}
	return len(set) == factor
}

// allows reports whether node may join set. replaced is the member that leaves in exchange, or noNode.
func (s spread) allows(set []int, node, replaced int) bool {
	for i := range s {
		l := &s[i]
		staysInDomain := replaced != noNode && l.domain[replaced] == l.domain[node]
		if !staysInDomain && l.count(set, l.domain[node]) >= l.limit {
			return false
		}
	}
	return true
}

// countExceeded returns how many of a node's domains contain too many members of set.
func (s spread) countExceeded(set []int, node int) (count int) {
	for i := range s {
		if s[i].isExceeded(set, node) {
			count++
		}
	}
	return count
}

// compareCrowding is negative if a's zone contains fewer members of set than b's zone. Machines break ties.
func (s spread) compareCrowding(set []int, a, b int) int {
	for i := range s {
		l := &s[i]
		if order := l.count(set, l.domain[a]) - l.count(set, l.domain[b]); order != 0 {
			return order
		}
	}
	return 0
}

// inSameDomains reports whether two nodes are in the same domain at every level.
func (s spread) inSameDomains(a, b int) bool {
	return !slices.ContainsFunc(s, func(l level) bool { return l.domain[a] != l.domain[b] })
}

// newCounts returns a zeroed counter for each domain of each level.
func (s spread) newCounts() [][]int {
	counts := make([][]int, len(s))
	for i := range s {
		counts[i] = make([]int, len(s[i].names))
	}
	return counts
}

// add adds amount to the counters of a node's zone and machine. counts must come from newCounts.
func (s spread) add(counts [][]int, node, amount int) {
	for i := range s {
		counts[i][s[i].domain[node]] += amount
	}
}

// isSaturated reports whether any of a node's domains has reached its limit, summed over all partitions.
func (s spread) isSaturated(counts [][]int, node, partitions int) bool {
	for i := range s {
		if counts[i][s[i].domain[node]] == partitions*s[i].limit {
			return true
		}
	}
	return false
}
