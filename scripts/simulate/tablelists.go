package main

import "github.com/holdfast-io/holdfast/dataplane/simulation/violation"

const (
	listingDir = "dataplane/internal/kv/listing/"
	historyDir = "dataplane/internal/kv/history/"
)

// listRules has the rules that make a page of a list a snapshot.
// dataplane/internal/kv/listing/DESIGN.md explains them.
var listRules = []rule{
	{"S1 each partition is read at a time of its own, as below cluster version 6", violation.TornList,
		[]edit{{listingDir + "snapshot.go", "	if !s.query.IsSnapshot {\n", "	if true {\n"}}},
	{"S1 a write after the offsets goes unnoticed", violation.TornList, []edit{{listingDir + "snapshot.go",
		"return !s.query.precedes(page.Changes.Written, keys) && ", "return "}}},
	{"S1 a write that a flush has taken goes unnoticed", violation.TornList, []edit{{listingDir + "cut.go",
		"if !r.Reaches(shown.Sequence, c.covers) {", "if false {"}}},
	{"S1 a later page continues a snapshot that covers only the first", violation.TornList, []edit{
		{listingDir + "snapshot.go", "s.query.Continues && page.More", "false"},
		{listingDir + "cut.go", "c.Exact != nil && c.Exact.Contains(key)", "c.Exact != nil"}}},
	{"S2 a lock goes unnoticed", violation.TornList, []edit{{listingDir + "snapshot.go",
		" && !s.query.precedes(page.Changes.Locked, keys)", ""}}},
	{"S3 a hold asks no home", violation.TornList, []edit{{holdDir + "hold.go",
		"homes := a.holdHomes(); len(homes) > 0", "homes := []Request(nil); len(homes) > 0"}}},
	{"S3 a Finish passes a hold", violation.TornList, []edit{{replicaDir + "admission.go",
		"op.Action == Finish && r.isHeld(op)", "false"}}},
	{"S3 a scan does not wait for the Finish of a committed transaction", violation.TornList,
		[]edit{{listingDir + "cut.go", "case cut.hasCommitted(lock):", "case false:"}}},
	{"S3 a scan undoes the Finish of a committed transaction", violation.TornList, []edit{{listingDir + "cut.go",
		"case e.Kind == entry.Finish && cut.hasCommitted(e):", "case false:"}}},
	{"S4 a write passes a hold", violation.TornList, []edit{{replicaDir + "admission.go",
		"	case r.isHeld(op):", "	case false:"}}},
	{"S4 a hold reports its point before it has drained", violation.TornList, []edit{{replicaDir + "range_hold.go",
		"if r.applied < h.drainsAt {", "if false {"}}},
	{"S4 a scan keeps the writes after an exact cut", violation.TornList, []edit{{listingDir + "cut.go",
		"			undo(write, replaced)\n", ""}}},
	{"S5 a value is omitted by the clock alone", violation.TornList, []edit{{listingDir + "merge.go",
		"e.At <= e.ExpiredUpTo }", "e.At <= e.Now }"}}},
	{"S5 a locked value is omitted", violation.TornList, []edit{{historyDir + "recent.go",
		"upTo = min(upTo, lock.LoggedAt)", "upTo = max(upTo, lock.LoggedAt)"}}},
	{"S5 a secondary relies on its own clock", violation.Expiry, []edit{{replicaDir + "read.go",
		"v.Serving || expires == entry.Never || v.IsUnexpired(expires, now)", "true"}}},
	{"S5 an overdue value is listed", violation.Expiry, []edit{{listingDir + "snapshot.go",
		"if len(overdue) == 0 {", "if true {"}}},
}

// secondaryListRules need a transaction that commits before a secondary learns of its Prepare's commit, which thousands
// of schedules may lack.
var secondaryListRules = []rule{
	{"S2 a secondary with an unapplied lock serves a snapshot", byTest, []edit{{replicaDir + "read.go",
		"return !isSnapshot || v.lockedKeys == nil || v.lockedKeys.AllClean()", "return true"}}},
}
