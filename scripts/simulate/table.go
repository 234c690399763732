package main

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// rule is a rule of the protocol, and the edits that leave it out. The tables have only rules whose
// absence random schedules notice, and testedRules. Every other rule has a test of its own.
type rule struct {
	// name is the rule's label, and what the product does without the rule. A label such as W2 or X4 is a rule of
	// replication, transactions or watches. A bare number is a subject: 4 the coordinators and their map, 5 corrupt
	// replicas, 7 expiry, 9 exclusive owners, 10 watches, and 11 a Storage of the cluster library.
	name string
	// prevents is the harm for which the rule's design document gives it. Another violation does not count, because
	// it may show only that the edits have broken something else.
	prevents violation.Kind
	edits    []edit
}

// byTest replaces the kinds of a rule that a test of its own checks, without a search through schedules.
const byTest violation.Kind = 0

// edit replaces a text that occurs exactly once in a file.
type edit struct{ file, old, new string }

const (
	replicaDir   = "dataplane/internal/replication/replica/"
	entryDir     = "dataplane/internal/kv/entry/"
	holdDir      = "dataplane/internal/replication/hold/"
	routingDir   = "dataplane/internal/replication/routing/"
	twoPhaseDir  = "dataplane/internal/replication/twophase/"
	watchDir     = "dataplane/internal/kv/watch/"
	stateDir     = "coordinator/core/state/"
	livenessDir  = "coordinator/core/liveness/"
	libraryDir   = "coordinator/cluster/"
	ownershipDir = "coordinator/core/ownership/"
)

func allRules() []rule {
	return slices.Concat(nodeRules, walkRules, twoPhaseRules, lockOrderRules, localReadRules, lateDuplicateRules,
		listRules, secondaryListRules,
		transactionWalkRules, coordinatorRules, slowNodeRules, clusterVersionRules, ownerRules, reportRules,
		fenceRules, outageRules, lateRemovalRules, cloneRules, libraryWriteRules, storageRules, updateRules,
		wholeWatchRules, libraryReadRules)
}

// nodeRules has the rules of data nodes. Without one of them the cluster loses a write, returns an
// old value, applies a write twice, or blocks a partition. The design document beside each file explains them.
var nodeRules = []rule{
	// Replicas, storage and routing.
	{"W2 a replica acknowledges entries before they are synced", violation.LostWrite, []edit{{replicaDir + "replicate.go",
		"Sequence: min(r.matched, r.durable), Epoch", "Sequence: r.matched, Epoch"}}},
	{"W2 a replica acknowledges entries before its log was compared with the primary's", violation.LostWrite | violation.Divergence,
		[]edit{{replicaDir + "replicate.go",
			"Sequence: min(r.matched, r.durable), Epoch", "Sequence: r.durable, Epoch"}}},
	{"W3 the primary commits before its own sync", violation.LostWrite, []edit{{replicaDir + "commit.go",
		"r.replicatedUpTo(r.durable)", "r.replicatedUpTo(r.log.last().Sequence)"}}},
	{"W3 a sync of later records counts for earlier ones too", violation.LostWrite, []edit{{replicaDir + "log.go",
		"slices.BinarySearchFunc(g.unsynced, after+1,", "slices.BinarySearchFunc(g.unsynced, after*0,"}}},
	{"W3 the primary commits with fewer than min-in-sync replicas", violation.LostWrite, []edit{{replicaDir + "commit.go",
		"case r.isBelowMinInSync():", "case false:"}}},
	{"W5 a condition is compared with an entry that is not committed", violation.DirtyRead, []edit{{replicaDir + "commit.go",
		"	if sequence > r.committed {\n", "	if false {\n"}}},
	{"W5 the primary responds to an unlogged write without a lease", violation.StaleRead, []edit{{replicaDir + "commit.go",
		"	if !r.hasLease() {\n		r.leaseWaiters = append(r.leaseWaiters, w)\n		return\n	}\n" +
			"	r.respondLeased(*w.unlogged)", "	r.respond(*w.unlogged)"}}},
	{"W5 a primary responds to unlogged writes from before another primary", violation.StaleRead | violation.FalseRejection, []edit{
		{replicaDir + "adopt.go", "	r.rejectUnlogged()\n	r.follower = follower{}\n", "	r.follower = follower{}\n"},
		{
			replicaDir + "adopt.go",
			"		r.respond(Response{Tag: w.tag, Outcome: Unknown})\n",
			"		if w.unlogged != nil {\n			r.leaseWaiters = append(r.leaseWaiters, w)\n" +
				"			continue\n		}\n		r.respond(Response{Tag: w.tag, Outcome: Unknown})\n",
		},
		{replicaDir + "replica.go", "removals: r.removals}", "removals: r.removals, leaseWaiters: r.leaseWaiters}"},
	}},
	{"W6 a response counts replicas that lack the entry", violation.ReplicaCount, []edit{{replicaDir + "replica_set.go",
		"if pr.inSync && pr.match >= sequence {", "if pr != nil {"}}},
	{"C1 a proposal that was never sent withdraws one that may have been sent", violation.LostWrite, []edit{{replicaDir + "change.go",
		"return c.possiblySent <= 0", "return true"}}},
	{"C2 a commit needs the replicas of the new set only", violation.LostWrite, []edit{{replicaDir + "replica_set.go",
		"\tif pr.inSync {\n\t\treturn true\n\t}\n\tif s.change == nil {\n\t\treturn false\n\t}",
		"\tif s.change == nil {\n\t\treturn pr.inSync\n\t}"}}},
	{"C2 a commit needs the replicas of the old set only", violation.LostWrite, []edit{{replicaDir + "replica_set.go",
		"if s.change == nil {", "if true {"}}},
	{"C2 min-in-sync is compared with the new set only", violation.LostWrite, []edit{{replicaDir + "replica_set.go",
		"if s.change == nil || s.change.allRespond {",
		"if s.change != nil && !s.change.allRespond {\nreturn len(s.change.Replicas)\n} else if true {"}}},
	{"C5 removed replicas are not remembered as eligible", violation.Unavailable, []edit{{stateDir + "txn.go",
		"	return exclude(union(cur.Eligible, removed), replicas)", "	return nil"}}},
	// Map.Validate states this rule, and so finds the stale replica before it can lack a write.
	{"C5 replicas stay eligible despite enough in-sync replicas", violation.LostWrite | violation.InvalidMap, []edit{{stateDir + "txn.go",
		"	if len(replicas) >= minInSync {\n		return nil\n	}\n	return exclude(union(cur.Eligible, removed), replicas)",
		"	return exclude(union(exclude(cur.Eligible, removed), removed), replicas)"}}},
	{"C10 a primary uses the min-in-sync of an earlier epoch", violation.LostWrite, []edit{
		{replicaDir + "replica_set.go", "type replicaSet struct {\n", "type replicaSet struct {\n\tminInSync int\n"},
		{replicaDir + "takeover.go", "\tr.takeover.startedAt = r.group.now\n",
			"\tr.takeover.startedAt = r.group.now\n\tr.minInSync = r.conf.MinInSync\n"},
		{replicaDir + "replica_set.go", "s.inSyncCount() < s.conf.MinInSync", "s.inSyncCount() < min(s.minInSync, s.conf.MinInSync)"},
	}},
	{"C10 replicas stay eligible after min-in-sync has fallen", violation.LostWrite, []edit{
		{stateDir + "settings.go", "if len(next.Replicas) >= next.MinInSync {", "if false {"},
		{"partition/validate.go", "len(c.Eligible) > 0 && len(c.Replicas) >= c.MinInSync", "false"},
	}},
	{"T2 entries that differ from the primary's log are kept", violation.Divergence | violation.LostWrite, []edit{{replicaDir + "log.go",
		"return e != nil && e.Epoch == p.Epoch", "return e != nil"}}},
	{"T2 the log is truncated to the known commit position", violation.LostWrite, []edit{{replicaDir + "adopt.go",
		"		r.role = Secondary\n", "		r.role = Secondary\n		r.truncateFrom(max(r.committed, r.log.base.Sequence) + 1)\n"}}},
	{"T3 a new primary serves reads of keys with uncommitted entries", violation.StaleRead, []edit{{replicaDir + "admission.go",
		"r.role == Committing && r.newest.byKey[string(op.Key)] != nil", "false"}}},
	{"L2 a secondary gives no promise", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"r.promises.give(from, max(c.Epoch, r.epoch()), g.now, length)", "_ = length"}}},
	{"L2 a promise is as short as the lease", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"length := g.promiseDuration(b.Lease)", "length := b.Lease"}}},
	{"L3 a primary serves reads without a lease", violation.StaleRead, []edit{{replicaDir + "read.go",
		"return v != nil && v.Serving && (v.SoleReplica || now < v.LeaseUntil())", "return v != nil && v.Serving"}}},
	{"L3 a lease is longer by the primary's waits for a CPU", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"sent.at.Add(g.cfg.Timings.Lease)", "sent.at.Add(g.cfg.Timings.Lease + g.schedule.lostTime)"}}},
	{"L3 a lease begins when the reply arrives, not when the beacon was sent", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"sent.at.Add(g.cfg.Timings.Lease)", "g.now.Add(g.cfg.Timings.Lease)"}}},
	{"L4 a new primary does not wait for promises to expire", violation.StaleRead, []edit{{replicaDir + "takeover.go",
		" || r.promises.anyHolds(r.group.now)", ""}}},
	{"L4 a release ends promises to later primaries too", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"p.to == from || p.epoch < lastEpoch {", "true {"}}},
	{"L6 a read grant counts from its arrival", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"r.grantUntil = since.Add(", "r.grantUntil = r.group.now.Add("}}},
	{"L6 a read grant outlasts the primary's lease", violation.StaleRead, []edit{{replicaDir + "lease.go",
		"until, _ := r.lease()\n", "until := now.Add(r.group.cfg.Timings.Lease)\n"}}},
	{"C3 the primary commits without a removed replica while its read grant is valid", violation.StaleRead, []edit{{replicaDir + "commit.go",
		"case r.group.now < r.commitsBlockedUntil:", "case false:"}}},
	{"R1 a secondary serves reads of dirty keys", violation.StaleRead, []edit{{replicaDir + "log.go",
		"counts[counterOf(key)].Load() == 0", "len(key) >= 0"}}},
	{"R1 a secondary serves reads after its grant has expired", violation.StaleRead, []edit{{replicaDir + "read.go",
		"return v != nil && now < v.GrantUntil()", "return v != nil && v.GrantUntil() != 0"}}},
	{"R2 a secondary ignores the time that passes during its grant", violation.Expiry, []edit{{replicaDir + "lease.go",
		"logged + r.group.promiseDuration(c.Grant)", "logged"}}},
	{"R2 a secondary takes the logged time from its own log", violation.Expiry, []edit{{replicaDir + "lease.go",
		"toLoggedTime(logged + ", "r.loggedNow() + toLoggedTime("}}},
	{"R2 a secondary trusts its estimate of the logged time", violation.Expiry, []edit{{replicaDir + "read.go",
		"return expires > entry.LoggedTime(v.horizon.Load())", "return expires > v.LoggedAt(now)"}}},
	{"R2 the logged time of a primary's readers is behind", violation.Expiry, []edit{{replicaDir + "read.go",
		"origin = r.clock.origin()", "origin = r.clock.at"}}},
	{"R3 a replica forgets its deletes", violation.StaleRead | violation.WrongResult, []edit{{replicaDir + "log.go",
		"d.deletes.note(entries)", ""}}},
	{"R3 a key that one commit sets and deletes keeps its version", violation.StaleRead | violation.WrongResult, []edit{{replicaDir + "absence.go",
		"|| w.NoEffect", "|| !w.Existed"}}},
	{"R3 a restarted replica knows of no delete", violation.StaleRead | violation.WrongResult, []edit{{replicaDir + "executor_group.go",
		"r.deletes.reset(c.Applied.Sequence)", ""}}},
	{"R3 a snapshot contains no delete", violation.StaleRead | violation.WrongResult, []edit{{replicaDir + "catch_up.go",
		"r.deletes.reset(meta.Applied.Sequence)", ""}}},
	{"R3 a key stays absent if it is absent now", violation.WrongResult, []edit{{replicaDir + "transact.go",
		" && version.Sequence <= c.ETag.Sequence", ""}}},
	{"R3 a node asks an older one for the version of an absent key", violation.ClusterVersion, []edit{{replicaDir + "operation.go",
		" && v >= partition.ClusterVersion5", ""}}},
	{"K1 the log kept for a slow learner is unlimited", violation.Limit, []edit{{replicaDir + "catch_up.go",
		"if retained > r.group.learnerLogLimit ||", "if retained < 0 ||"}}},
	{"K4 retained entries are appended without a comparison of the logs", violation.Divergence, []edit{{replicaDir + "catch_up.go",
		"send.previous, _ = log.position(from)",
		"send.previous = send.learnerEnd\nentries = log.after(send.previous.Sequence, g.cfg.MaxAppendBytes)"}}},
	{"K2 a learner joins the in-sync set before it has caught up", violation.LostWrite, []edit{{replicaDir + "change.go",
		" && pr.match >= r.committed && pr.match >= r.takeover.noopSequence", ""}}},
	{"Q1 a retried request is not found among uncommitted entries", violation.Duplicate | violation.FalseRejection,
		[]edit{{replicaDir + "admission.go",
			"if e := r.newest.byRequest[op.Request]; e != nil {", "if e := r.newest.byRequest[op.Request]; false {"}}},
	{"Q1 a retried request is not found among applied requests", violation.Duplicate | violation.FalseRejection, []edit{{replicaDir + "admission.go",
		"	case applied:\n", "	case applied && false:\n"}}},
	{"Q2 an Idempotency-Key is not found among uncommitted entries", violation.Duplicate, []edit{{replicaDir + "admission.go",
		"if e := r.newest.byIdempotency[op.Idempotency.ID]; e != nil {",
		"if e := r.newest.byIdempotency[op.Idempotency.ID]; false {"}}},
	{"Q2 an Idempotency-Key is not found among applied requests", violation.Duplicate, []edit{{replicaDir + "admission.go",
		"	case !found:\n", "	case !found || found:\n"}}},
	{"Q2 an Idempotency-Key is accepted for another request", violation.WrongResult | violation.LostWrite, []edit{{replicaDir + "admission.go",
		"case first.Fingerprint != op.Idempotency.Fingerprint:", "case false:"}}},
	{"Q5 each node uses its own clock for logged time", violation.Expiry, []edit{{replicaDir + "log.go",
		"return c.last + entry.LoggedTime(max(0, now.Sub(c.at))/time.Millisecond)", "return max(c.last, entry.LoggedTime(now)/1e6)"}}},
	{"7 a read reports an expiry before it is committed", violation.DirtyRead, []edit{{replicaDir + "read.go",
		"r.isExpired(version) {\n",
		"r.isExpired(version) {\nif !r.isBlocked(op) {\nr.respondLeased(Response{Tag: op.Tag, Outcome: NotFound})\n" +
			"return true\n}\n"}}},
	{"7 an expiry deletes a newer value", violation.Expiry, []edit{{replicaDir + "expiry.go",
		"if err == nil && ok && r.isExpired(version) {", "if err == nil && ok && (version.Expires == 0 || r.isExpired(version)) {"}}},
	{"7 a put with keep_ttl takes the expiry of the committed value", violation.Expiry, []edit{{replicaDir + "write.go",
		"e.Expires = ef.current.Expires", "ef.current, _, _ = r.state.Lookup(op.Key)\ne.Expires = ef.current.Expires"}}},
	{"7 a transaction ignores keep_ttl", violation.Expiry, []edit{{replicaDir + "transact.go",
		"o.KeepTTL && w.Existed {", "o.KeepTTL && !w.Existed {"}}},
	{"R1 a secondary lists keys while it has unapplied entries", violation.StaleRead, []edit{{replicaDir + "log.go",
		"bool { return d.total.Load() == 0 }", "bool { return true }"}}},
	{"W1 a touch logs an old value again", violation.WrongResult, []edit{{replicaDir + "write.go",
		"e != nil {\n\t\treturn e.Value,", "e != nil && false {\n\t\treturn e.Value,"}}},
	{"W1 a touch creates a value", violation.WrongResult, []edit{{replicaDir + "write.go",
		"case op.Action == Touch && !ef.exists:", "case false:"}}},
	{"W1 a transaction changes only its first key", violation.TornTransaction, []edit{{entryDir + "entry.go",
		"		return len(e.writes())\n", "		return min(1, len(e.writes()))\n"}}},
	{"W1 a transaction is evaluated without uncommitted entries", violation.WrongResult, []edit{{replicaDir + "transact.go",
		"ev.state.version(key)", "ev.state.data.state.Lookup(key)"}}},
	{"W5 a transaction that writes nothing returns before the entries that it read are committed", violation.DirtyRead | violation.WrongResult,
		[]edit{{replicaDir + "transact.go",
			"	ev.newest = max(ev.newest, v.Sequence)\n", ""}}},
	{"R1 only the first key of a transaction is dirty", violation.StaleRead, []edit{
		{replicaDir + "log.go", "d.count(e.Write(i).Key, 1)", "d.count(e.Write(0*i).Key, 1)"},
		{replicaDir + "log.go", "d.count(e.Write(i).Key, -1)", "d.count(e.Write(0*i).Key, -1)"},
	}},
	{"Q1 a retried transaction is applied again", violation.Duplicate | violation.FalseRejection, []edit{{replicaDir + "admission.go",
		"case !op.Request.IsZero():", "case !op.Request.IsZero() && op.Action != Transact:"}}},
	{"Q2 a transaction is not remembered under its Idempotency-Key", violation.Duplicate, []edit{{replicaDir + "transact.go",
		"	e.Idempotency = op.Idempotency\n", ""}}},
	{"Q4 backpressure rejects a request before its ID is looked up", violation.FalseRejection, []edit{{replicaDir + "admission.go",
		"case r.respondIfKnown(op):",
		"case op.Transaction == nil && r.rejection(op, nil) != 0:\nreturn r.reject(op, r.rejection(op, nil))\ncase " +
			"r.respondIfKnown(op):"}}},
	{"Q4 a primary accepts a forwarded write of another epoch", violation.FalseRejection, []edit{{replicaDir + "admission.go",
		"case op.Epoch < r.conf.Epoch || r.role < Waiting:", "case r.role < Waiting:"}}},
	{"Q4 a logged write is reported as not applied", violation.FalseRejection, []edit{{replicaDir + "adopt.go",
		"r.respond(Response{Tag: w.tag, Outcome: Unknown})", "r.respond(Response{Tag: w.tag, Outcome: TimedOut})"}}},
	{"Q4 a rejection in the same epoch settles an attempt of unknown outcome", violation.FalseRejection, []edit{{routingDir + "request.go",
		"d.Attempt = r.attempts", "d.Attempt = 0"}}},
	{"Q4 a write is reported as not applied after an attempt of unknown outcome", violation.FalseRejection, []edit{{routingDir + "request.go",
		"if r.isWrite() && r.inDoubt != notInDoubt {\n		return r.finish(Decision{Step: Finish, " +
			"Verdict: OutcomeUnknown",
		"if false {\n		return r.finish(Decision{Step: Finish, Verdict: OutcomeUnknown"}}},
	{"W4 a node acts before the map names its incarnation", violation.LostWrite, []edit{{replicaDir + "adopt.go",
		"	if !g.registered {\n		return\n	}\n\n	for i := range m.Partitions", "	for i := range m.Partitions"}}},
	{"K2 a learner counts as caught up when everything was sent to it", violation.LostWrite, []edit{{replicaDir + "change.go",
		"pr.match >= r.committed && pr.match >= r.takeover.noopSequence",
		"pr.next > r.committed && pr.next > r.takeover.noopSequence"}}},
	{"C9 a replica that followed a copy of the cluster rejects its primary", violation.Unavailable, []edit{{replicaDir + "adopt.go",
		"r.followMap(c)", "r.adopt(c)"}}},
	{"5 rolling hashes of different sequences are compared", violation.FalseCorruption, []edit{{replicaDir + "corrupt.go",
		"r.applied != sequence {", "r.applied < sequence {"}}},

	// A process stops acting as its node once another incarnation has replaced it.
	{"F1 a superseded process is not fenced", violation.Fencing, []edit{{replicaDir + "adopt.go",
		"if g.supersededBy(m) {", "if false {"}}},
	{"F1 a fenced process serves reads under its leases and grants", violation.Fencing, []edit{{replicaDir + "adopt.go",
		"	r.sendQueued = false\n	r.publish()\n", "	r.sendQueued = false\n"}}},
	{"F1 a fenced process acknowledges writes", violation.Fencing, []edit{
		{replicaDir + "adopt.go", "		r.fence()\n", "		_ = r\n"},
		{
			replicaDir + "adopt.go",
			"	g.sendQueue = nil\n	g.unsynced = nil\n	g.beacons.due = false\n	g.out = Output{Responses: g.out.Responses}\n",
			"",
		},
	}},

	// A backup has one point in time.
	{"B1 a held primary commits", violation.Backup, []edit{{replicaDir + "commit.go",
		"	case r.hold.isActive():\n", "	case false:\n"}}},
	{"B2 a primary confirms a hold without its lease", violation.Backup, []edit{{replicaDir + "hold.go",
		"	if !r.hasLease() {\n", "	if false {\n"}}},
	{"B2 a hold that has ended counts", violation.Backup, []edit{{replicaDir + "hold.go",
		"r.hold.id != id {\n		return HoldOver\n", "r.hold.id != id {\n		return result\n"}}},
	{"B2 a node resumes before the last one has replied", violation.Backup, []edit{{holdDir + "hold.go",
		"	if a.replies != len(a.holds) {", "	if !q.IsResume {\n		q.IsResume = true\n		return []Request{q}\n	} else if true {"}}},
	{"B4 a backup lacks the tail of a stranded primary", violation.Backup, []edit{{holdDir + "hold.go",
		"range g.Tail(id) {", "range g.Tail(id)[:0] {"}}},

	// Watches miss no change, and duplicate none.
	//
	// The simulator takes the first application of an entry for its commit, and so misses it on the other disks.
	{"10 a replica applies entries, and so shows them to watches, before they are committed", violation.LostWrite,
		[]edit{{replicaDir + "replicate.go",
			"r.applyTo(min(r.primaryCommit, r.matched, r.durable))", "r.applyTo(min(r.matched, r.durable))"}}},
	{"10 a watch that continues at another node skips to its newest changes", violation.Watch, []edit{{watchDir + "catch_up.go",
		"w.eachChange(id, at.List[i], upTo.List[i], func", "w.eachChange(id, upTo.List[i], upTo.List[i], func"}}},
	{"10 a watch replays the last change before its cursor", violation.Watch, []edit{{watchDir + "offsets.go",
		"Offset{now.List[i].Lineage, c.sequences[i]}", "Offset{now.List[i].Lineage, max(c.sequences[i], 1) - 1}"}}},
	{"10 a cursor is sent before changes that wait", violation.Watch, []edit{{watchDir + "hub.go",
		"		if len(g.pending) > 0 {\n			hadChanges = true",
		"		if len(g.pending) > 0 && !g.needsCursor {\n			hadChanges = true"},
		{watchDir + "bookmark.go", "	if len(g.pending) > 0 {\n		h.flush(g, now)\n	}\n", ""}}},
	{"10 a cursor of another lineage is accepted", violation.Watch, []edit{{watchDir + "offsets.go",
		" || c.lineages != now.lineages() {", " {"}}},
	{"10 changes between two pages of the initial contents are lost", violation.Watch, []edit{{watchDir + "run.go",
		"if known[i] && next.Sequence > at.List[i].Sequence {", "if false {"}}},
	{"10 a watch does not notice that a replica skipped changes with a snapshot", violation.Watch, []edit{{watchDir + "feed.go",
		"	case b.IsMissing:\n		return true\n", "	case b.IsMissing:\n		h.skip(b.Partition, b.Last)\n"},
		{
			watchDir + "hub.go",
			"// Watches returns the number",
			"func (h *Hub) skip(id partition.ID, to uint64) {\n	h.mu.Lock()\n	defer h.mu.Unlock()\n" +
				"	h.feeds[id].at.Sequence, h.all = to, nil\n}\n\n// Watches returns the number",
		}}},
	{"10 a watch begins before a change that another client has seen", violation.Watch, []edit{{watchDir + "catch_up.go",
		"w.view.offsets.partitionsShortOf(at))", "w.view.offsets.partitionsShortOf(nil))"}}},
	{"10 filter: a new watch does not wait for the polls that lack its target", violation.Watch, []edit{{watchDir + "target_list.go",
		"isOmitted := f.omits(g)", "isOmitted := false"}}},
	{"10 filter: a poll is served although earlier targets were lost", violation.Watch, []edit{{watchDir + "filter.go",
		"if p.After.Count > s.known.Count {", "if false {"}}},
	{"10 filter: a pruned list of targets keeps its generation", violation.Watch, []edit{{watchDir + "target_list.go",
		"known = ListPosition{Generation: list.generation}", "known.Count = min(known.Count, len(list.digests))"}}},
	{"10 filter: a resumed watch skips past its first change", violation.Watch, []edit{{watchDir + "skip.go",
		"at.List[i].Sequence+b.Skipped,", "at.List[i].Sequence+b.Skipped+1,"}}},
}

// lateDuplicateRules need a duplicate that is too rare: thousands of schedules may pass without one.
var lateDuplicateRules = []rule{
	{"Q3 a request below the lowest in-flight ID is applied", byTest, []edit{{replicaDir + "admission.go",
		"	case forgotten:\n", "	case forgotten && false:\n"}}},
	{"Q3 the session of a store ends although it was back in the map", byTest, []edit{{replicaDir + "adopt.go",
		"r.sessionCheck.keepDeparted(m)", ""}}},
}

// outageRules needs more outages and wrong clocks than random schedules have.
var outageRules = []rule{
	{"Q6 logged time stands still during an outage", byTest, []edit{{replicaDir + "anchor.go",
		"case to > from:", "case false:"}}},
	{"Q6 a primary skips by a time that no majority confirms", byTest, []edit{{replicaDir + "anchor.go",
		"c.isConfirmed && reading.Unix() > 0", "true"}}},
	{"Q6 a primary that serves without a skip keeps the anchor", byTest, []edit{{replicaDir + "anchor.go",
		"if !r.anchor.HasClusterTime() {\n", "if r.anchor.HasClusterTime() {\nreturn false\n} else {\n"}}},
}

// slowNodeRules has the rules for slow nodes. Their absence loses no data, so only tests notice it.
var slowNodeRules = []rule{
	{
		"C7 only slow seconds in a row add up", byTest,
		[]edit{{
			replicaDir + "slow.go",
			"d.round - slowWindowFactor*d.slowRounds()",
			"d.round - d.slowRounds()",
		}},
	},
	{"C7 a node is slow although the others stall as often", byTest, []edit{{replicaDir + "slow.go",
		"otherStallWeight = 4", "otherStallWeight = 0"}}},
	{"C7 a node is compared with old times of others", byTest, []edit{{replicaDir + "slow.go", " && d.round-o.latest().number < recentRounds", ""}}},
	{"C7 a slow replica is removed only while a write waits for it", byTest, []edit{{replicaDir + "slow.go",
		"r.group.now.Sub(r.appendedAt) < r.group.cfg.Timings.SlowReplicaAfter", "pr.match < r.log.last().Sequence"}}},
}

// fenceRules are checked by schedules that concentrate on fences and isolated nodes, which others rarely combine.
var fenceRules = []rule{
	{"Q4 a node follows a rejection beyond a fence", violation.Fencing, []edit{{routingDir + "request.go",
		"c.Epoch.IsFencedBy(r.newerConf.Epoch)", "false"}}},
}
