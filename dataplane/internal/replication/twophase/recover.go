package twophase

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// Recover returns a driver that ends a lock or a commit record (X9). It has two rounds of about 2 s at most, and no
// Result. Any number of drivers may work on one transaction.
func Recover(node Node, o replica.Overdue) *Driver {
	d := &Driver{node: node, step: o.Step}
	d.step.Participants = nil
	if o.Partition != o.Step.Home {
		d.members = []member{{id: o.Partition}, {id: o.Step.Home}}
		d.resolve()
		return d
	}
	for _, id := range o.Step.Participants {
		d.members = append(d.members, member{id: id})
	}
	d.members = append(d.members, member{id: o.Step.Home})
	d.finish(o.Step.Branch)
	d.then(d.forget)
	return d
}

// resolve asks the home for its decision, and ends one lock with it (X5).
func (d *Driver) resolve() {
	d.send(replica.Resolve, d.step.Home, transaction.Part{})
	d.then(func(verdicts []routing.Decision) {
		branch := verdicts[0].Response.Value
		switch outcome := outcomeOf(&verdicts[0]); {
		case outcome == replica.Aborted:
			d.finish(entry.Abort)
		case outcome == replica.Decided && len(branch) == 1 && entry.Branch(branch[0]) <= entry.Else:
			d.finish(entry.Branch(branch[0]))
		}
		d.then(ignore)
	})
}
