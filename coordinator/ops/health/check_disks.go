package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

const freeSpaceAdvice = "Free disk space, delete keys, or add a node."

func checkFullDisks(v *view) findings {
	full := v.nodesWhere(func(n *node) bool { return n.DiskFull && !isDown(n.State) })
	if len(full) == 0 {
		return nil
	}

	f := status.Finding{
		Code:     "disk-full",
		Severity: status.Warning,
		Nodes:    full,
		Runbook:  "Writes fail with 507: the disk is full",
		Title:    listInto(full, "The disk of node %s is full.", "The disks of nodes %s are full."),
		Detail: v.eachNode(full, func(n *node) string {
			free := fmt.Sprintf("%s has %d MiB free, too little for its `--disk-reserve`.", n.ID, n.DiskFree>>20)
			return sentences(free, describeDiskUsage(n))
		}),
		ToDo: fmt.Sprintf("%s `holdfast quarantine empty --server %[2]s` deletes the files of corrupt "+
			"replicas, and `holdfast compact --server %[2]s` regains the space of deleted values.",
			freeSpaceAdvice, shellword.Quote(v.byID[full[0]].HTTPAddr)),
		Wait: "Reads and deletes continue, and so do writes while enough other replicas have room. " +
			"A node returns by itself when it has free space.",
	}
	f.Detail = sentences(f.Detail, describeLargestDatabases(v, full))
	if v.needsFullDisk {
		f.Severity = status.Critical
		f.Title += " Writes to " + itsOrTheir(full) + " partitions get status 507."
	}
	return findings{f}
}

// checkSpaceForMoves finds the disks that still accept writes, but have no room for another replica.
func checkSpaceForMoves(v *view) findings {
	tight := v.nodesWhere(func(n *node) bool { return !n.DiskFull && slices.Contains(v.report.Moves.NoSpace, n.ID) })
	if len(tight) == 0 {
		return nil
	}

	f := status.Finding{
		Code:     "no-space",
		Severity: status.Info,
		Nodes:    tight,
		Title:    "Moves and repairs would wait for free space.",
		ToDo:     freeSpaceAdvice,
		Detail: fmt.Sprintf("No further replica of average size fits on %s, "+
			"because `--disk-headroom` stays free for writes.", list(tight)),
		Risk:    "When a disk is full, writes get status 507.",
		Runbook: "Writes fail with 507: the disk is full",
	}
	if v.Served.ReplicasInSync < v.Served.Replicas {
		f.Severity = status.Warning
		f.Title = "Repairs may wait for free space."
	}
	return findings{f}
}

// saturatedShare is the DiskSaturation at which a node counts as limited by its disk.
const saturatedShare = 0.5

// checkDiskSaturation reports the nodes whose requests queue for the disk.
func checkDiskSaturation(v *view) findings {
	nodes := v.nodesWhere(func(n *node) bool {
		return n.Stats != nil && n.Stats.DiskSaturation.Max() >= saturatedShare
	})
	if len(nodes) == 0 {
		return nil
	}

	return findings{{
		Code:     "disk-saturated",
		Severity: status.Warning,
		Nodes:    nodes,
		Runbook:  "A node is limited by its disk",
		Title:    listInto(nodes, "Node %s is limited by its disk.", "Nodes %s are limited by their disks."),
		Detail: v.eachNode(nodes, func(n *node) string {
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
	}}
}

// A disk counts as slower if its sync time exceeds that of the others by both this factor and this margin.
const (
	slowerDiskFactor = 3
	slowerDiskMargin = 10 * time.Millisecond
)

// checkSlowerDisks finds the disks that delay writes, but not enough for their replicas to be removed (rule C7).
func checkSlowerDisks(v *view) findings {
	var times []time.Duration
	for _, n := range v.nodes {
		if s := n.Stats; s != nil && s.SyncTime > 0 {
			times = append(times, time.Duration(s.SyncTime))
		}
	}
	if len(times) < 2 {
		return nil
	}

	// A slower disk is compared with the lower median of the others. It sorts above that median, so leaving out the
	// last time has the same effect as leaving out its own.
	slices.Sort(times)
	others := times[:len(times)-1]
	usual := others[(len(others)-1)/2]
	limit := max(slowerDiskFactor*usual, usual+slowerDiskMargin)
	nodes := v.nodesWhere(func(n *node) bool {
		hasWarning := n.State != mapjson.NodeLive || len(n.ReportedSlowBy) > 0
		return !hasWarning && n.Stats != nil && time.Duration(n.Stats.SyncTime) >= limit
	})
	if len(nodes) == 0 {
		return nil
	}

	return findings{{
		Code:     "slower-disk",
		Severity: status.Info,
		Nodes:    nodes,
		Runbook:  "A disk is slower than the others",
		Title:    listInto(nodes, "The disk of node %s is", "The disks of nodes %s are") + " slower than the others.",
		Detail: v.eachNode(nodes, func(n *node) string {
			return fmt.Sprintf("An fsync takes %d ms at %s.", time.Duration(n.Stats.SyncTime).Milliseconds(), n.ID)
		}) + fmt.Sprintf(" At other nodes it takes %d ms.", usual.Milliseconds()),
		ToDo: fmt.Sprintf("Check the disk of %s, for example with `iostat -x 1`. "+
			"Compare its type and its limits with those of the other disks.", v.listWithHosts(nodes)),
		Wait: "Holdfast removes replicas only from a node that takes at least 100 ms, " +
			"and ten times as long as the others.",
		Risk: "A write waits for every in-sync replica, so it is as slow as the slowest of their disks.",
	}}
}

const (
	// scarceDiskBytes, twice the default reserve, is the free space below which a nearly full disk becomes a warning. A
	// laptop or a small disk may stay at 90 % for good, which must not block scripts that wait for a healthy cluster.
	scarceDiskBytes = 1 << 30
	// largePartitionBytes is the most data that docs/operate/capacity.md recommends for a partition.
	largePartitionBytes = 1 << 30
	// largePartitionPercent is the share of a disk at which a partition becomes a risk. Its file may be twice the size
	// of its data, and a compaction or a snapshot writes a second file.
	largePartitionPercent = 25
)

// percentOfDisk returns bytes as a percentage of the node's disk, or 0 if the disk's size is unknown.
func percentOfDisk(s *status.Stats, bytes int64) int64 {
	if s.DiskTotal <= 0 {
		return 0
	}
	return 100 * bytes / s.DiskTotal
}

// describeDiskUsage describes how much of a node's disk is used, and by what. It returns "" if that is unknown.
func describeDiskUsage(n *node) string {
	s := n.Stats
	if s == nil || s.DiskTotal <= 0 {
		return ""
	}
	return fmt.Sprintf("On %s, %d %% of %s are used: %s by this node, and %s by other files.",
		n.ID, percentOfDisk(s, s.DiskUsed), byteSize(s.DiskTotal), byteSize(s.DiskOwn), byteSize(s.DiskUsed-s.DiskOwn))
}

// describeLargestDatabases names the databases with the most data on the given nodes. It returns "" if none of them
// has reported an estimate.
func describeLargestDatabases(v *view, nodes []partition.NodeID) string {
	const maxNamed = 3
	var sizes database.Sizes
	for _, id := range nodes {
		if r := v.byID[id].report; r != nil && r.DatabaseBytes != nil {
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

func checkNearlyFullDisks(v *view) findings {
	nodes := v.nodesWhere(func(n *node) bool {
		if n.Stats == nil || n.DiskFull || isDown(n.State) {
			return false
		}
		return percentOfDisk(n.Stats, n.Stats.DiskUsed) >= status.DiskWarningPercent
	})
	if len(nodes) == 0 {
		return nil
	}

	severity := status.Info
	for _, id := range nodes {
		if s := v.byID[id].Stats; s.DiskTotal-s.DiskUsed < scarceDiskBytes {
			severity = status.Warning
		}
	}

	return findings{{
		Code:     "disk-nearly-full",
		Severity: severity,
		Nodes:    nodes,
		Runbook:  "A disk is nearly full",
		Title:    listInto(nodes, "The disk of node %s is nearly full.", "The disks of nodes %s are nearly full."),
		Detail:   sentences(v.eachNode(nodes, describeDiskUsage), describeLargestDatabases(v, nodes)),
		ToDo: "Remove other files, delete keys, enlarge the disk, or add a node. If other nodes have free space, " +
			"lower the node's weight.",
		Wait: "A node that has used half of its `--disk-headroom` gives replicas to nodes with free space.",
		Risk: "When disks are full, writes get status 507.",
	}}
}

// checkUnplacedPartitions reports the partitions that need a new replica for which no node has enough space.
func checkUnplacedPartitions(v *view) findings {
	unplaced := v.report.Moves.Unplaced
	if len(unplaced) == 0 {
		return nil
	}

	return findings{{
		Code:     "partition-unplaced",
		Severity: status.Warning,
		Runbook:  "A partition is too large",
		Title:    plural(len(unplaced), "partition fits", "partitions fit") + " on no other node.",
		Detail: each(unplaced, func(u partition.Unplaced) string {
			return fmt.Sprintf("%v needs %s, because %s.", u.Partition, byteSize(u.Bytes), u.Reason)
		}),
		ToDo: "Add a node, enlarge a disk, or delete keys. " +
			"If nodes have zones, add the space in the zone that lacks it. " +
			"`holdfast moves plan` lists the nodes without space.",
		Wait: "The copy begins as soon as it fits above a node's `--disk-headroom`.",
		Risk: "Repairs and drains cannot finish. When disks are full, writes get status 507.",
	}}
}

// checkLargePartitions reports the partitions that exceed the recommended size, or take too much of a disk. It sees
// only the largest replica of each node.
func checkLargePartitions(v *view) findings {
	percent := func(id partition.NodeID) int64 {
		s := v.byID[id].Stats
		return percentOfDisk(s, s.LargestReplica.Bytes)
	}
	holders := v.nodesWhere(func(n *node) bool {
		if n.Stats == nil {
			return false
		}
		return n.Stats.LargestReplica.Bytes > largePartitionBytes || percent(n.ID) >= largePartitionPercent
	})
	slices.SortStableFunc(holders, func(a, b partition.NodeID) int { return cmp.Compare(percent(b), percent(a)) })

	// For each partition, name the node of whose disk it takes the largest share.
	var nodes []partition.NodeID
	var seen []partition.ID
	for _, holder := range holders {
		if id := v.byID[holder].Stats.LargestReplica.Partition; !slices.Contains(seen, id) {
			seen = append(seen, id)
			nodes = append(nodes, holder)
		}
	}
	if len(nodes) == 0 {
		return nil
	}

	severity := status.Info
	if percent(nodes[0]) >= largePartitionPercent {
		severity = status.Warning
	}

	return findings{{
		Code:     "large-partition",
		Severity: severity,
		Nodes:    nodes,
		Runbook:  "A partition is too large",
		Title:    english.PluralWord(len(nodes), "A partition has", "Partitions have") + " grown too large.",
		Detail: v.eachNode(nodes, func(n *node) string {
			largest := n.Stats.LargestReplica
			return fmt.Sprintf("%v has %s of keys and values, %d %% of the disk of %s.",
				largest.Partition, byteSize(largest.Bytes), percent(n.ID), n.ID)
		}),
		ToDo: "If a few partitions are large, spread their keys over more hash tags. " +
			"If all are, restore a backup into a cluster with more partitions.",
		Risk: "A partition cannot be split. " +
			"Its repair takes long, and its compaction or repair needs disk space for a whole copy.",
	}}
}
