package status

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

const (
	// DiskWarningPercent is the disk usage that causes a finding. The alert HoldfastDiskNearlyFull uses the same value.
	DiskWarningPercent = 85
	// scarceDiskBytes, twice the default reserve, is the free space below which that finding becomes a warning. A
	// laptop or a small disk may stay at 90 % for good, which must not block scripts that wait for a healthy cluster.
	scarceDiskBytes = 1 << 30
	// largePartitionBytes is the most data that docs/operate/capacity.md recommends for a partition.
	largePartitionBytes = 1 << 30
	// largePartitionPercent is the share of a disk at which a partition becomes a risk. Its file may be twice the size
	// of its data, and a compaction or a snapshot writes a second file.
	largePartitionPercent = 25
)

func byteSize(n int64) string { return humanize.IBytes(uint64(max(0, n))) }

// percentOfDisk returns bytes as a percentage of the node's disk, or 0 if the disk's size is unknown.
func (s *Stats) percentOfDisk(bytes int64) int64 {
	if s.DiskTotal <= 0 {
		return 0
	}
	return 100 * bytes / s.DiskTotal
}

// describeDiskUsage describes how much of a node's disk is used, and by what. It returns "" if that is unknown.
func describeDiskUsage(n *Node) string {
	s := n.Stats
	if s == nil || s.DiskTotal <= 0 {
		return ""
	}
	return fmt.Sprintf("On %s, %d %% of %s are used: %s by this node, and %s by other files.",
		n.ID, s.percentOfDisk(s.DiskUsed), byteSize(s.DiskTotal), byteSize(s.DiskOwn), byteSize(s.DiskUsed-s.DiskOwn))
}

// describeLargestDatabases names the databases with the most data on the given nodes. It returns "" if none of them
// has reported an estimate.
func (d *diagnosis) describeLargestDatabases(nodes []partition.NodeID) string {
	const maxNamed = 3
	var sizes database.Sizes
	for _, id := range nodes {
		if r := d.nodeReport(id); r != nil && r.DatabaseBytes != nil {
			sizes.Add(r.DatabaseBytes)
		}
	}

	total := max(1, sizes.Sum())
	var largest []string
	for range maxNamed {
		db := slices.Index(sizes[:], slices.Max(sizes[:]))
		if percent := 100 * sizes[db] / total; percent > 0 {
			largest = append(largest, fmt.Sprintf("%d %% in database %d", percent, db))
		}
		sizes[db] = 0 // the next iteration finds the next largest
	}

	if len(largest) == 0 {
		return ""
	}
	return fmt.Sprintf("A sample of the stored bytes finds %s.", english.WordSeries(largest, "and"))
}

// checkSpace finds what may fill a disk, before it is full.
func (d *diagnosis) checkSpace() {
	d.checkNearlyFullDisks()
	d.checkUnplacedPartitions()
	d.checkLargePartitions()
}

func (d *diagnosis) checkNearlyFullDisks() {
	nodes := d.nodesWhere(func(n *Node) bool {
		if n.Stats == nil || n.DiskFull || isDown(n.State) {
			return false
		}
		return n.Stats.percentOfDisk(n.Stats.DiskUsed) >= DiskWarningPercent
	})
	if len(nodes) == 0 {
		return
	}

	severity := Info
	for _, id := range nodes {
		if s := d.byID[id].Stats; s.DiskTotal-s.DiskUsed < scarceDiskBytes {
			severity = Warning
		}
	}

	d.add(Finding{
		Code:     "disk-nearly-full",
		Severity: severity,
		Nodes:    nodes,
		Runbook:  "A disk is nearly full",
		Title:    listInto(nodes, "The disk of node %s is nearly full.", "The disks of nodes %s are nearly full."),
		Detail:   sentences(d.eachNode(nodes, describeDiskUsage), d.describeLargestDatabases(nodes)),
		ToDo: "Remove other files, delete keys, enlarge the disk, or add a node. If other nodes have free space, " +
			"lower the node's weight.",
		Wait: "A node that has used half of its `--disk-headroom` gives replicas to nodes with free space.",
		Risk: "When disks are full, writes get status 507.",
	})
}

// checkUnplacedPartitions reports the partitions that need a new replica for which no node has enough space.
func (d *diagnosis) checkUnplacedPartitions() {
	unplaced := d.report.Moves.Unplaced
	if len(unplaced) == 0 {
		return
	}

	d.add(Finding{
		Code:     "partition-unplaced",
		Severity: Warning,
		Runbook:  "A partition is too large",
		Title:    plural(len(unplaced), "partition fits", "partitions fit") + " on no other node.",
		Detail: each(unplaced, func(u partition.Unplaced) string {
			return fmt.Sprintf("%v needs %s, because %s.", u.Partition, byteSize(u.Bytes), u.Reason)
		}),
		ToDo: "Add a node, enlarge a disk, or delete keys. " +
			"If nodes have zones, add the space in the zone that lacks it. " +
			"`holdfast moves plan` names the nodes without space.",
		Wait: "The copy begins as soon as it fits above a node's `--disk-headroom`.",
		Risk: "Repairs and drains cannot finish. When disks are full, writes get status 507.",
	})
}

// checkLargePartitions reports the partitions that exceed the recommended size, or take too much of a disk. It sees
// only the largest replica of each node.
func (d *diagnosis) checkLargePartitions() {
	nodes := d.nodesWithLargePartitions()
	if len(nodes) == 0 {
		return
	}

	severity := Info
	if d.largestReplicaPercent(nodes[0]) >= largePartitionPercent {
		severity = Warning
	}

	d.add(Finding{
		Code:     "large-partition",
		Severity: severity,
		Nodes:    nodes,
		Runbook:  "A partition is too large",
		Title:    english.PluralWord(len(nodes), "A partition has", "Partitions have") + " grown too large.",
		Detail: d.eachNode(nodes, func(n *Node) string {
			largest := n.Stats.LargestReplica
			return fmt.Sprintf("%v has %s of keys and values, %d %% of the disk of %s.",
				largest.Partition, byteSize(largest.Bytes), d.largestReplicaPercent(n.ID), n.ID)
		}),
		ToDo: "If a few partitions are large, spread their keys over more hash tags. " +
			"If all are, restore a backup into a cluster with more partitions.",
		Risk: "A partition cannot be split. " +
			"Its repair takes long, and its compaction or repair needs disk space for a whole copy.",
	})
}

// nodesWithLargePartitions returns, for each partition that is too large, the node of whose disk it takes the largest
// share. The nodes are in descending order of that share.
func (d *diagnosis) nodesWithLargePartitions() (nodes []partition.NodeID) {
	percent := d.largestReplicaPercent
	holders := d.nodesWhere(func(n *Node) bool {
		if n.Stats == nil {
			return false
		}
		return n.Stats.LargestReplica.Bytes > largePartitionBytes || percent(n.ID) >= largePartitionPercent
	})
	slices.SortStableFunc(holders, func(a, b partition.NodeID) int { return cmp.Compare(percent(b), percent(a)) })

	var seen []partition.ID
	for _, node := range holders {
		if id := d.byID[node].Stats.LargestReplica.Partition; !slices.Contains(seen, id) {
			seen = append(seen, id)
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// largestReplicaPercent returns how much of its disk a node's largest replica takes. The node must have stats.
func (d *diagnosis) largestReplicaPercent(id partition.NodeID) int64 {
	s := d.byID[id].Stats
	return s.percentOfDisk(s.LargestReplica.Bytes)
}
