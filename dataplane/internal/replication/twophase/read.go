package twophase

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// A read-only transaction must return values that were all current at one moment, and first tries to do so without
// locks. It reads all partitions twice, because with a single read it could see half of another transaction.
// Within a lineage, each change of a key raises the sequence of its partition's vote. If both rounds agree, no key has
// changed between them. Otherwise the transaction takes locks, because more rounds might never agree (X11).

// measure divides a large MaxValueSize among the partitions. Otherwise each could send that much, although the node
// reserved it only once. Each partition is allowed the current size of its values, plus an equal share for growth.
func (d *Driver) measure() {
	d.sendWithoutValues()
	d.then(func(verdicts []routing.Decision) {
		if !d.takeInspections(verdicts) {
			return
		}

		all := mergeVotes(d.members)
		fits := all.ResultSize(all.FailedCheck) <= d.request.MaxValueSize
		for _, m := range d.members {
			m.part.MaxValueSize = max(noValues, d.request.MaxValueSize/len(d.members))
			if fits { // otherwise the values are omitted, and the result reports the size that they need
				m.part.MaxValueSize += m.vote.ResultSize(all.FailedCheck)
			}
		}
		d.start()
	})
}

// inspect is the first round, which reads the values.
func (d *Driver) inspect() {
	for _, m := range d.members {
		d.send(replica.Inspect, m.id, *m.part)
	}
	d.then(func(verdicts []routing.Decision) {
		if d.takeInspections(verdicts) {
			d.validate()
		}
	})
}

// takeInspections reports whether all partitions have voted. A failure becomes the transaction's result.
func (d *Driver) takeInspections(verdicts []routing.Decision) bool {
	for i := range d.members {
		if m := &d.members[i]; !m.recordVote(&verdicts[i]) {
			d.fail(m.id, verdicts[i])
			return false
		}
	}
	return true
}

// validate is the second round, which reads only the versions.
func (d *Driver) validate() {
	d.sendWithoutValues()
	d.then(func(verdicts []routing.Decision) {
		isUnchanged := true
		for i, m := range d.members {
			if outcomeOf(&verdicts[i]) != replica.Voted {
				d.fail(m.id, verdicts[i])
				return
			}
			isUnchanged = isUnchanged && versionOf(&verdicts[i]) == m.version
		}

		if isUnchanged {
			homeVerdict := verdicts[len(verdicts)-1]
			d.concludeWithVotes(homeVerdict)
		} else {
			d.awaitPartitions(d.beginFirstTry)
		}
	})
}

// sendWithoutValues asks all partitions for their sequences and sizes.
func (d *Driver) sendWithoutValues() {
	for _, m := range d.members {
		part := *m.part
		part.MaxValueSize = noValues
		d.send(replica.Inspect, m.id, part)
	}
}
