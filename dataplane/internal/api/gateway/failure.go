package gateway

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// answerProblem returns the problem for an answer that is no success.
func answerProblem(a *replica.Answer) *problem {
	switch a.Outcome {
	case replica.NotFound:
		return keyNotFound
	case replica.PreconditionFailed:
		return preconditionFailed
	case replica.InProgress:
		return inProgress
	case replica.KeyReused:
		return keyReused
	case replica.Overloaded:
		return overloaded
	case replica.DiskFull:
		return diskFull
	default: // routing returns no other outcome
		return unavailable
	}
}

// answerProblem returns the problem for an answer that is no success, with details of the request.
func (req *keyRequest) answerProblem(a *replica.Answer) *problem {
	p := answerProblem(a)
	switch p {
	case overloaded:
		return p.with("a node with a replica of " + req.partition.id.String() + " is short of memory; try again after Retry-After. Nothing was applied")
	case diskFull:
		return p
	case preconditionFailed:
		p = req.conditionProblem(a)
	}
	req.countServed()
	return p
}

// conditionProblem returns the problem for a condition that does not hold, and sets the ETag of the present value.
func (req *keyRequest) conditionProblem(a *replica.Answer) *problem {
	if a.Result.Sequence != 0 {
		req.w.Header()[headerETag] = []string{etagOf(a).String()}
	}
	if hasWeakTag(req.r.Header[headerIfMatch]) {
		return preconditionFailed.with(`If-Match has a weak ETag (W/"..."), which never matches (RFC 9110, section 13.1.1); send the ETag without W/. Nothing was applied`)
	}
	return preconditionFailed
}

// verdictProblem returns the problem for an operation that got no answer.
func (req *keyRequest) verdictProblem(o *forwarded) *problem {
	if o.decision.Verdict == routing.Unavailable {
		detail := req.gateway.unavailableReason(o, req.timeout)
		if !isRead(&o.op) {
			detail += "; the write was not applied, and never will be"
		}
		return unavailable.with(detail)
	}
	detail := outcomeUnknown.detail
	if len(req.r.Header[headerIdempotencyKey]) > 0 {
		detail += ", or send the request again with its Idempotency-Key"
	}
	if o.decision.Reason == routing.Abandoned {
		detail = req.gateway.abandonReason() + "; " + detail
	}
	return outcomeUnknown.with(detail)
}

// unavailableReason says why an operation was not served.
func (g *Gateway) unavailableReason(o *forwarded, waited time.Duration) string {
	name := o.op.Partition.String()
	timeout := waited.String()
	switch o.decision.Reason {
	case routing.NoMap, routing.NotPlaced:
		return g.notPlacedReason()
	case routing.NoSuchPartition:
		return "the partition map has no " + name
	case routing.NoPrimary:
		return name + " had no primary within " + timeout
	case routing.Unreachable:
		return "the primary of " + name + " could not be reached within " + timeout
	case routing.ReplicaFailed:
		return "the primary of " + name + " cannot read its storage"
	case routing.Abandoned:
		return g.abandonReason()
	default: // the primary is reachable
	}
	if m := g.backend.Map(); m != nil && !isRead(&o.op) && int(o.op.Partition) < len(m.Partitions) {
		if c := &m.Partitions[o.op.Partition]; len(c.Replicas) < c.MinInSync {
			return fmt.Sprintf("%s accepts no writes: it has %d in-sync replicas and needs %d", name, len(c.Replicas), c.MinInSync)
		}
	}
	return "the primary of " + name + " could not serve the request within " + timeout
}

// abandonReason says why this node gave up a request.
func (g *Gateway) abandonReason() string {
	if err := g.backend.Fenced(); err != nil {
		return err.Error()
	}
	if m := g.backend.Map(); m != nil && m.Restore.IsRunning() {
		return "a backup is being restored"
	}
	return "this node is shutting down"
}

const noMapReason = "this node has not received the partition map from the coordinators yet; to see why, run holdfast status with --server at a coordinator"

// newestMap returns the newest map, unless the node has none or is fenced.
func (g *Gateway) newestMap() (*partition.Map, *problem) {
	m := g.backend.Map()
	if err := g.backend.Fenced(); err != nil {
		return nil, unavailable.with(err.Error() + "; the request was not served: send it to another node")
	}
	if m == nil {
		return nil, unavailable.with(noMapReason)
	}
	return m, nil
}

// placedMap is newestMap for a request that needs partitions.
func (g *Gateway) placedMap() (*partition.Map, *problem) {
	m, p := g.newestMap()
	if p == nil && len(m.Partitions) == 0 {
		return nil, unavailable.with(g.notPlacedReason())
	}
	return m, p
}

// notPlacedReason says why the cluster has no partitions yet.
func (g *Gateway) notPlacedReason() string {
	m := g.backend.Map()
	if m == nil {
		return noMapReason
	}
	if err := g.backend.Ready(); err != nil {
		return err.Error()
	}
	return "the cluster " + m.PlacementStatus(nil)
}
