package main

import "github.com/holdfast-io/holdfast/dataplane/simulation/violation"

// twoPhaseRules has the rules of transactions across partitions, and of turns. transactionWalkRules has more.
var twoPhaseRules = []rule{
	{"X1 a key that is not written gets no lock", violation.WrongResult, []edit{{replicaDir + "transact.go",
		"e = entry.NewPrepare(",
		"lock.Keys = slices.DeleteFunc(lock.Keys, func(k []byte) bool { return !slices.ContainsFunc(ef.writes, " +
			"func(w entry.Entry) bool { return bytes.Equal(w.Key, k) }) })\ne = entry.NewPrepare("}}},
	{"X1 an absent key gets no lock", violation.WrongResult, []edit{{replicaDir + "transact.go",
		"e = entry.NewPrepare(",
		"lock.Keys = slices.DeleteFunc(lock.Keys, func(k []byte) bool { _, ok, _ := r.newest.version(k); return !ok " +
			"})\ne = entry.NewPrepare("}}},
	{"X2 a commit record expires", violation.TornTransaction, []edit{{replicaDir + "two_phase.go",
		"\tif record := r.transactions.find(entry.Decide, step.ID); record != nil",
		"\tif record := r.transactions.find(entry.Decide, step.ID); record != nil && record.age(r.loggedNow()) < 3*step.Timeout"}}},
	{"X2 a lock expires while its home is unavailable", violation.TornTransaction, []edit{{twoPhaseDir + "recover.go",
		"case outcome == replica.Aborted:", "case outcome == replica.Aborted, outcome == 0:"}}},
	{"X2 a snapshot lacks locks", violation.LostLock, []edit{{replicaDir + "catch_up.go",
		"r.transactions.reset(state.Unfinished())\n",
		"r.transactions.reset(state.Unfinished())\n\tfor id, u := range r.transactions.byID {\n" +
			"\t\tif u.Kind == entry.Prepare {\n\t\t\tr.transactions.remove(id)\n\t\t}\n\t}\n"}}},
	{"X2 a snapshot lacks commit records", violation.LostLock, []edit{{replicaDir + "catch_up.go",
		"r.transactions.reset(state.Unfinished())\n",
		"r.transactions.reset(state.Unfinished())\n\tfor id, u := range r.transactions.byID {\n" +
			"\t\tif u.Kind == entry.Decide {\n\t\t\tr.transactions.remove(id)\n\t\t}\n\t}\n"}}},
	{"X2 a restart loses locks", violation.LostLock, []edit{{replicaDir + "executor_group.go",
		"r.transactions.reset(c.State.Unfinished())\n",
		"r.transactions.reset(c.State.Unfinished())\n\tfor id, u := range r.transactions.byID {\n" +
			"\t\tif u.Kind == entry.Prepare {\n\t\t\tr.transactions.remove(id)\n\t\t}\n\t}\n"}}},
	{"X2 a restart loses commit records", violation.LostLock, []edit{{replicaDir + "executor_group.go",
		"r.transactions.reset(c.State.Unfinished())\n",
		"r.transactions.reset(c.State.Unfinished())\n\tfor id, u := range r.transactions.byID {\n" +
			"\t\tif u.Kind == entry.Decide {\n\t\t\tr.transactions.remove(id)\n\t\t}\n\t}\n"}}},
	{"X3 a primary's executor reads locked keys", violation.StaleRead, []edit{{replicaDir + "admission.go",
		"if locks.mayChange(op.Key) &&", "if false &&"}}},
	{"X3 a read ignores the writes of the else branch", violation.StaleRead, []edit{{replicaDir + "two_phase.go",
		"range e.Lock().WrittenKeys() {", "range (&entry.Lock{Then: e.Lock().Then}).WrittenKeys() {"}}},
	{"X3 a read deletes a locked value that has expired", violation.TornTransaction | violation.WrongResult, []edit{{replicaDir + "admission.go",
		"isBlocked := r.isBlocked(op)", "isBlocked := r.isBlocked(op) && op.Action != Get"}}},
	{"X3 a primary's readers ignore locks", violation.StaleRead, []edit{{replicaDir + "read.go",
		"v.lockedKeys != nil &&", "!v.Serving && v.lockedKeys != nil &&"}}},
	{"X3 a secondary's readers ignore locks", violation.StaleRead, []edit{{replicaDir + "read.go",
		"v.lockedKeys != nil &&", "v.Serving && v.lockedKeys != nil &&"}}},
	{"X3 a write ignores locks", violation.TornTransaction | violation.WrongResult, []edit{{replicaDir + "admission.go",
		"isBlocked := r.isBlocked(op)", "isBlocked := r.isBlocked(op) && (op.Transaction != nil || op.Action == Get)"}}},
	{"X3 a transaction in one partition ignores locks", violation.TornTransaction | violation.WrongResult, []edit{{replicaDir + "admission.go",
		"isBlocked := r.isBlocked(op)", "isBlocked := r.isBlocked(op) && op.Action != Transact"}}},
	{"X3 a Decide ignores locks", violation.TornTransaction | violation.WrongResult, []edit{{replicaDir + "admission.go",
		"isBlocked := r.isBlocked(op)", "isBlocked := r.isBlocked(op) && op.Action != Decide"}}},
	{"X3 an Inspect ignores locks", violation.WrongResult, []edit{{replicaDir + "admission.go",
		"isBlocked := r.isBlocked(op)", "isBlocked := r.isBlocked(op) && op.Action != Inspect"}}},
	{"W1 a check of a bound ignores the value", violation.WrongResult, []edit{{replicaDir + "transact.go",
		"		n = stored\n", "		_ = stored\n"}}},
	{"X3 the sweep ignores locks", violation.TornTransaction | violation.WrongResult, []edit{{replicaDir + "expiry.go",
		"if r.transactions.locks.isLocked(key) || ", "if "}}},
	{"X4 the first result of an Idempotency-Key commits the retry", violation.Duplicate | violation.TornTransaction,
		[]edit{{replicaDir + "admission.go",
			"\tcase op.Action.IsTwoPhase():\n\t\tr.respond(", "\tcase false:\n\t\tr.respond("}}},
	{"X5 the request's result serves as the commit record", violation.TornTransaction, []edit{{replicaDir + "two_phase.go",
		"r.respondUnlogged(op, record.Sequence,",
		"if _, _, forgotten := r.state.Request(record.Request); forgotten {\nr.respondUnlogged(op, noSequence, " +
			"Response{Tag: op.Tag, Outcome: Aborted})\nreturn\n}\nr.respondUnlogged(op, record.Sequence,"}}},
	{"X5 a Resolve frees the locks before the home's vote holds", violation.WrongResult, []edit{{replicaDir + "two_phase.go",
		"r.votedOn = max(r.votedOn, b.newest)", ""}}},
	{"X6 the driver aborts when its Decide times out", violation.TornTransaction | violation.FalseRejection, []edit{{twoPhaseDir + "commit.go",
		"verdict.Verdict == routing.OutcomeUnknown &&", "false && verdict.Verdict == routing.OutcomeUnknown &&"}}},
	{"X7 a full disk rejects a Finish", violation.LeftoverLock, []edit{{replicaDir + "two_phase.go",
		"\tcase kind == entry.Prepare:\n",
		"\tcase kind == entry.Prepare:\nif o := r.rejection(op, u.Lock().Writes(step.Branch)); o == DiskFull && " +
			"r.tryAvoidFull() {\nr.queue = append(r.queue, *op)\nreturn\n} else if o != notRejected {\nr.reject(op, o)\n" +
			"return\n}\n"}}},
	{"X8 the response does not wait for the Finish", violation.TornTransaction, []edit{{twoPhaseDir + "commit.go",
		"\td.finish(result.Branch())\n", "\td.conclude(d.step.Home, decided)\n\td.finish(result.Branch())\n"}}},
	{"X8 a Forget follows a failed Finish", violation.TornTransaction, []edit{{twoPhaseDir + "commit.go",
		"return !slices.ContainsFunc(verdicts,", "return true || !slices.ContainsFunc(verdicts,"}}},
	{"X9 the driver leaves an unknown Decide to recovery", violation.LeftoverLock, []edit{{twoPhaseDir + "commit.go",
		"\t\td.resolve()\n\tdefault:", "\tdefault:"}}},
	{"X9 the driver leaves a failed commit to recovery", violation.LeftoverLock, []edit{{twoPhaseDir + "commit.go",
		"if !areAllDone(finished) {", "if false {"}}},
	{"X9 the driver leaves a failed abort to recovery", violation.LeftoverLock, []edit{{twoPhaseDir + "commit.go",
		"failed >= 0 {", "failed >= 0 && false {"}}},
	// Other clients wait for a lock, so its keys are not served.
	{"X9 locks are not recovered", violation.LeftoverLock | violation.Unavailable, []edit{{replicaDir + "two_phase.go",
		"u.Sequence <= committed &&", "u.Kind != entry.Prepare && u.Sequence <= committed &&"}}},
	{"X9 commit records are not recovered", violation.LeftoverLock, []edit{{replicaDir + "two_phase.go",
		"u.Sequence <= committed &&", "u.Kind != entry.Decide && u.Sequence <= committed &&"}}},
	{"X11 a transaction reads once", violation.WrongResult, []edit{{twoPhaseDir + "read.go",
		"\t\td.validate()\n", "\t\tif true {\n\t\t\td.concludeWithVotes(verdicts[0])\n\t\t\treturn\n\t\t}\n\t\td.validate()\n"}}},
	{"X12 a participant ignores the Idempotency-Key", violation.Duplicate, []edit{{replicaDir + "admission.go",
		"r.respondToKnownPrepare(op) || r.respondToKnownIdempotencyKey(op)", "r.respondToKnownPrepare(op)"}}},
	{"X13 a transaction of gets reads once", violation.WrongResult, []edit{{twoPhaseDir + "local_read.go",
		"r.first = slices.Clone(verdicts)\n", "r.first = slices.Clone(verdicts)\nif true {\nr.concludeWithValues()\nreturn\n}\n"}}},
	{"B5 a backup drops all locks", violation.Backup, []edit{{entryDir + "decision.go",
		"branch := decisions.Of(e.Step())\n", "branch := decisions.Of(e.Step())\n\t\t\tbranch = Abort\n"}}},
	{"B5 a backup applies all locks", violation.Backup, []edit{{entryDir + "decision.go",
		"branch := decisions.Of(e.Step())\n", "branch := decisions.Of(e.Step())\n\t\t\tbranch = max(branch, Then)\n"}}},
	{"B5 a backup lacks the commit records of a tail", violation.Backup, []edit{{replicaDir + "hold.go",
		"\t\tu.Apply(e)\n", "\t\tif e.Sequence > r.applied {\n\t\t\tbreak\n\t\t}\n\t\tu.Apply(e)\n"}}},
	{"W7 a turn never expires", violation.Unavailable, []edit{{replicaDir + "admission.go",
		"return now >= held.until", "return false && now >= held.until"}}},
}

// localReadRules need a key that is set and deleted between two rounds of a read, which thousands of schedules may lack.
var localReadRules = []rule{
	{"X13 two absences are always equal", byTest, []edit{{replicaDir + "operation.go",
		"r.Absence.Overlaps(other.Absence)", "r.Outcome == other.Outcome"}}},
}

// lockOrderRules has the rules without which competing transactions make no progress.
var lockOrderRules = []rule{
	{"X10 Prepares that are sent at once wait for locks", byTest, []edit{{twoPhaseDir + "commit.go",
		"m.part.MayWait = d.isOrdered", "m.part.MayWait = true"}}},
	{"X10 the first two participants swap their order", byTest, []edit{{twoPhaseDir + "driver.go",
		"\td.step = entry.Step{Home:",
		"\tif len(d.members) > 2 {\n\t\tslices.Reverse(d.members[:2])\n\t}\n\td.step = entry.Step{Home:"}}},
	{"X10 later tries do not wait for locks", byTest, []edit{{twoPhaseDir + "commit.go",
		"d.isOrdered = true", "d.isOrdered = false"}}},
	{"X14 a driver waits for a turn, and keeps later ones", byTest, []edit{{twoPhaseDir + "turn.go",
		"\ta.cancelTurn(a.wanted[at+1:])\n", ""}}},
	{"X14 TryTurn waits", byTest, []edit{{replicaDir + "admission.go",
		"op.Action == TryTurn || ", ""}}},
	{"X14 a later try of a wide transaction takes no turn", byTest, []edit{{twoPhaseDir + "commit.go",
		"\tcase d.request.Turn.ID == 0:\n\t\td.takeOwnTurn()\n\tdefault:\n\t\td.takeTurnForTry()\n", "\tdefault:\n\t\td.beginTry()\n"}}},
	{"X12 no lock is preempted", byTest, []edit{{replicaDir + "two_phase.go",
		" || r.lockQueue.mustPreempt(u, r.id)", ""}}},
}
