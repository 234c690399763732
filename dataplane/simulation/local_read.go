package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// readLocally serves a read without the executor (rules L3, R1 and R2). It reads the view that the replica has
// published, the value, the view again, and then the clock. A secondary first checks that the key is clean, which
// means that it has no unapplied entry. Every replica checks that no transaction has locked the key (rule X3). If any
// check fails, the read is routed to the primary. The process may pause before the value is read, and before the last
// check.
func (p *process) readLocally(q *request) {
	w := p.n.w
	id := q.op.Partition
	before := p.views[id]
	switch {
	case before == nil || (!before.Serving && !hasReadGrant(before)):
		q.advance()
	case !before.Serving && !before.DirtyKeys.IsClean(q.op.Key):
		w.coverage[dirtyKeyReads]++
		q.advance()
	case before.MayBeLocked(q.op.Key):
		w.coverage[lockedKeyReads]++
		q.advance()
	default:
		r := &localRead{q: q, before: before, state: p.states[id], applied: before.Deletes.Applied()}
		p.maybePauseBefore(r.readValue)
	}
}

// localRead is the state that readLocally keeps across pauses of the process.
type localRead struct {
	q      *request
	before *replica.View // the view from before the value was read
	state  *replicaState

	// readValue sets these fields.
	value   []byte
	version entry.Version
	found   bool
	applied uint64        // the replica had applied these entries before the value was read
	absence entry.Absence // confirm sets it
}

func (r *localRead) readValue() {
	var err error
	r.value, r.version, r.found, err = r.state.Get(r.q.op.Key)
	if err != nil {
		r.q.advance()
		return
	}
	r.q.p.maybePauseBefore(r.confirm)
}

func (r *localRead) hasTTL() bool { return r.found && r.version.Expires != entry.Never }

// confirm responds if the replica may still serve the value, and otherwise routes the read to the primary.
func (r *localRead) confirm() {
	p := r.q.p
	w := p.n.w
	id := r.q.op.Partition
	r.absence = r.before.Deletes.Absence(r.q.op.Key, r.before.Lineage, r.applied)
	after := p.views[id]
	now := p.now()
	switch {
	case p.states[id] != r.state || !stillAllowsRead(r.before, after, now):
		w.coverage[localReadsRejected]++
		r.q.advance()
	case r.hasTTL() && !after.IsUnexpired(r.version.Expires, now):
		w.coverage[readsNearExpiry]++
		r.q.advance()
	case after.Serving:
		w.coverage[localReads]++
		r.respond(after)
	default:
		w.coverage[secondaryReads]++
		r.respond(after)
	}
}

// respond checks a read that a view has confirmed against the ground truth, and finishes the request.
func (r *localRead) respond(view *replica.View) {
	q := r.q
	truth := q.world().truth[q.op.Partition]
	q.p.checkFencedRead(q)
	truth.checkHorizon(q.p, view)
	if r.hasTTL() {
		truth.checkUnexpired(q, view, r.version)
	}

	resp := replica.Response{
		Outcome:   replica.NotFound,
		Partition: q.op.Partition,
		Epoch:     r.before.Epoch,
		Lineage:   r.before.Lineage,
	}
	if r.found {
		resp.Outcome = replica.Found
		resp.Value = r.value
		resp.Format = r.version.Format
		resp.Result.Sequence = r.version.Sequence
	} else {
		resp.Absence = r.absence
	}
	q.finish(routing.Responded, resp)
}
