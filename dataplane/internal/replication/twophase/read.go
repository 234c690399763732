package twophase

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// inspect reads all partitions of a read-only transaction without locks (X11).
func (d *Driver) inspect() {
	for _, m := range d.members {
		d.send(replica.Inspect, m.id, *m.part)
	}
	d.then(func(verdicts []routing.Decision) {
		for i := range d.members {
			if m := &d.members[i]; !m.takeVote(&verdicts[i]) {
				d.fail(m.id, verdicts[i])
				return
			}
		}
		d.validate()
	})
}

// validate reads all partitions again. If no key has changed, all values were the newest between the two rounds.
// Otherwise the transaction takes locks.
func (d *Driver) validate() {
	for _, m := range d.members {
		part := *m.part
		part.MaxValueSize = noValues
		d.send(replica.Inspect, m.id, part)
	}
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
			d.concludeWithVotes(verdicts[len(verdicts)-1])
		} else {
			d.awaitPartitions()
		}
	})
}
