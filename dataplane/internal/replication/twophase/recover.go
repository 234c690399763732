package twophase

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// Recovery never chooses an outcome. It ends a lock only with the home's decision, and removes a commit record only when
// every participant has finished. If the home does not respond, the lock stays: an abort after a timeout could drop the
// writes of a committed transaction (X5, X8).
//
// Recovery is therefore safe at any time, even alongside the original driver or another recovery. A recovery that fails
// does not retry, because the replica reports the lock or the record again (X9).

// Recover returns a driver that ends a lock or a commit record. The driver runs at most two rounds, each limited by
// cleanupTimeout, and produces no Result.
func Recover(node Node, o replica.Overdue) *Driver {
	d := &Driver{node: node, step: o.Step}
	d.step.Participants = nil // no operation of a recovery carries them

	// A participant holds a lock, and must first learn the decision.
	if o.Partition != o.Step.Home {
		d.members = []member{{id: o.Partition}, {id: o.Step.Home}}
		d.resolve()
		return d
	}

	// The home holds a commit record, so the decision is known.
	for _, id := range o.Step.Participants {
		d.members = append(d.members, member{id: id})
	}
	d.members = append(d.members, member{id: o.Step.Home})
	d.finish(o.Step.Branch)
	d.then(d.forget)
	return d
}

// resolve asks the home for its decision, and ends the participants' locks with it. The driver of a client calls it
// too, if the outcome of its Decide is unknown.
func (d *Driver) resolve() {
	d.send(replica.Resolve, d.step.Home, transaction.Part{})
	d.cancelTurn(d.members) // a Decide that has not been evaluated has not ended the turn either

	d.then(func(verdicts []routing.Decision) {
		branch := verdicts[0].Response.Value // a commit is reported as one byte, the entry.Branch
		isValidBranch := len(branch) == 1 && entry.Branch(branch[0]) <= entry.Else
		switch outcome := outcomeOf(&verdicts[0]); {
		case outcome == replica.Aborted:
			d.finish(entry.Abort)
			d.then(ignore)
		case outcome == replica.Decided && isValidBranch:
			d.finish(entry.Branch(branch[0]))
			if d.isRecovery() { // it knows only one of the locks, and the others still need the commit record (X8)
				d.then(ignore)
			} else {
				d.then(d.forget)
			}
		default: // without the home's decision, the locks stay until the next recovery
		}
	})
}
