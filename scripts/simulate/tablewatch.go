package main

import "github.com/holdfast-io/holdfast/dataplane/simulation/violation"

// wholeWatchRules make a watch show whole transactions, and resume without the partitions that are down.
var wholeWatchRules = []rule{
	{"M1 a unit does not await the home's part", violation.Watch, []edit{{watchDir + "gate.go",
		"slices.Concat(s.Participants, []partition.ID{s.Home})", "slices.Clone(s.Participants)"}}},
	{"M2 a check from before the commit counts", violation.Watch, []edit{{watchDir + "lock_check.go",
		"check != nil && check.round > u.arrival.round", "check != nil"}}},
	{"M2 a check counts although it lists the lock", violation.Watch, []edit{{watchDir + "lock_check.go",
		"isAfterCommit && !slices.Contains(c.lockedIn[u.transaction], id)", "isAfterCommit"}}},
	{"M2 a check counts before the hub has reached it", violation.Watch, []edit{{watchDir + "lock_check.go",
		"c.ahead != nil && c.ahead.sequence <= f.at.Sequence", "c.ahead != nil"}}},
	{"M3 a unit overtakes the earlier writes of its hash slots", violation.Watch, []edit{{watchDir + "gate.go",
		"if !other.unit.isReleased() {", "if false {"}}},
	{"M4 a message releases its own changes", violation.Watch, []edit{{watchDir + "gate.go",
		"if !wasIdle || !g.isEmpty() {", "if !wasIdle {"}}},
	{"M5 a cursor includes withheld changes", violation.Watch, []edit{{watchDir + "gate.go",
		"if at == nil || g.usage.changes == 0 {", "if true {"}}},
	{"M5 a watch that resumes releases its backlog at once", violation.Watch, []edit{{watchDir + "catch_up.go",
		"p = partOf(e)", "p = nil"}}},
	{"M5 a watch rejoins its group before its backlog is released", violation.Watch, []edit{{watchDir + "alone.go",
		"if !w.gate.hasReleased(backlog.own) {", "if false {"}}},
	{"M6 a new watch checks no locks", violation.Watch, []edit{{watchDir + "alone.go",
		"if w.reader.Map().ClusterVersion < partition.ClusterVersion6 {", "if true {"}}},
	{"M6 a new watch does not wait for the locks on its keys", violation.Watch, []edit{{watchDir + "alone.go",
		"if l.mayWrite(w.request.Text) {", "if false {"}}},
	{"10 outage: a cursor advances in a partition that is missing", violation.Watch, []edit{{watchDir + "alone.go",
		"at.List[id-at.First] = w.at.List[id-at.First]",
		"at.List[id-at.First].Lineage = w.at.List[id-at.First].Lineage"}}},
	{"10 outage: a watch relays the changes of a partition that is missing", violation.Watch, []edit{{watchDir + "alone.go",
		"e.Kind != Changed || slices.Contains(w.missing, e.Partition)", "e.Kind != Changed"}}},
	{"10 outage: a watch does not catch up with a partition that has returned", violation.Watch, []edit{{watchDir + "alone.go",
		"if w.hasReturned() {", "if false {"}}},
}
