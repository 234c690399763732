package status

import (
	"fmt"
	"slices"
	"time"
)

const freeSpaceAdvice = "Free disk space, delete keys, or add a node."

// checkDisks finds the disks that are full, and those without room for another replica.
func (d *diagnosis) checkDisks() {
	d.checkFullDisks()
	d.checkSpaceForMoves()
}

func (d *diagnosis) checkFullDisks() {
	full := d.nodesWhere(func(n *Node) bool { return n.DiskFull && !isDown(n.State) })
	if len(full) == 0 {
		return
	}

	f := Finding{
		Code:     "disk-full",
		Severity: Warning,
		Nodes:    full,
		Runbook:  "Writes fail with 507: the disk is full",
		Title:    listInto(full, "The disk of node %s is full.", "The disks of nodes %s are full."),
		Detail: d.eachNode(full, func(n *Node) string {
			free := fmt.Sprintf("%s has %d MiB free, too little for its `--disk-reserve`.", n.ID, n.DiskFree>>20)
			return sentences(free, describeDiskUsage(n))
		}),
		ToDo: fmt.Sprintf("%s `holdfast quarantine empty --server %[2]s` deletes the files of corrupt "+
			"replicas, and `holdfast compact --server %[2]s` regains the space of deleted values.",
			freeSpaceAdvice, d.byID[full[0]].HTTPAddr),
		Wait: "Reads and deletes continue, and so do writes while enough other replicas have room. " +
			"A node returns by itself when it has free space.",
	}
	f.Detail = sentences(f.Detail, d.describeLargestDatabases(full))
	if d.needsFullDisk {
		f.Severity = Critical
		f.Title += " Writes to " + itsOrTheir(full) + " partitions get status 507."
	}
	d.addCause(f)
}

// checkSpaceForMoves finds the disks that still accept writes, but have no room for another replica.
func (d *diagnosis) checkSpaceForMoves() {
	tight := d.nodesWhere(func(n *Node) bool { return !n.DiskFull && slices.Contains(d.report.Moves.NoSpace, n.ID) })
	if len(tight) == 0 {
		return
	}

	f := Finding{
		Code:     "no-space",
		Severity: Info,
		Nodes:    tight,
		Title:    "Moves and repairs would wait for free space.",
		ToDo:     freeSpaceAdvice,
		Detail: fmt.Sprintf("No further replica of average size fits on %s, "+
			"because `--disk-headroom` stays free for writes.", list(tight)),
		Risk:    "When a disk is full, writes get status 507.",
		Runbook: "Writes fail with 507: the disk is full",
	}
	if d.out.Served.ReplicasInSync < d.out.Served.Replicas {
		f.Severity = Warning
		f.Title = "Repairs may wait for free space."
	}
	d.add(f)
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
