package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// deletedKeys is the response to a deletion of many keys.
type deletedKeys struct {
	Deleted int64 `json:"deleted"` // the number of keys that existed
	listNext
}

// deletePrefix deletes one page of the keys with a prefix. The client repeats the request with the returned position
// until none is returned. After an error, some of the keys may have been deleted, and the request is safe to retry.
func (g *Gateway) deletePrefix(w http.ResponseWriter, r *http.Request) {
	req := listRequest{exchange: g.newExchange(w, r, request.MethodDeletePrefix)}
	defer req.finish()
	req.fail(req.serveDeletion())
}

// serveDeletion deletes the keys and sends the response, or returns the problem that prevented it.
func (req *listRequest) serveDeletion() (p *problem) {
	if p = req.parseDeletion(); p != nil {
		return p
	}
	req.lines.setPrefix(req.query.Prefix)
	if p = req.authorizeDeletion(); p != nil {
		return p
	}

	// From here on the request is recorded even if it fails, because it may have deleted some keys.
	var counts deletionCounts
	defer func() { req.noteDeletion(counts.deleted, p != nil) }()

	page, p := req.nextPage()
	if p != nil {
		return p
	}
	// Authorize again, because the list may have waited a long time for its partitions.
	if p = req.authorizeDeletion(); p != nil {
		return p
	}

	if !req.reserveResponse(page.Bytes() + reservationForItems(len(page.Items))) {
		return overloaded
	}
	counts = req.gateway.deleteAll(req.r.Context(), page.Items, req.query.timeout)
	if p = counts.problem(len(page.Items)); p != nil {
		return p
	}

	out := deletedKeys{Deleted: counts.deleted}
	if page.More {
		out.listNext = newListNext(req.query.After)
	}
	req.outcome = request.OutcomeOK
	req.setConnectionHeader()
	writeJSON(req.w, out)
	return nil
}

// noteDeletion records the deletion, so that it appears among the cluster's events.
func (req *listRequest) noteDeletion(keys int64, hasFailed bool) {
	g := req.gateway
	g.requests.Deletions.Add(request.DeletedRange{
		Caller:    req.session().Name(),
		Address:   g.authorizer.ClientAddress(req.r),
		Prefix:    string(req.query.Prefix),
		Keys:      keys,
		HasFailed: hasFailed,
		Took:      time.Since(req.startedAt),
	})
}

// parseDeletion parses the query. A deletion without a prefix removes all keys, so it requires "confirm=all".
func (req *listRequest) parseDeletion() (p *problem) {
	req.query, p = req.gateway.parseListQuery(req.r)
	switch {
	case p != nil:
		return p
	case len(req.query.Delimiter) > 0:
		return badParameter.with("a deletion takes no delimiter; leave it out")
	case len(req.query.Prefix) == 0 && !req.query.confirmed:
		return confirmationNeeded
	}
	return nil
}

// authorizeDeletion checks the caller against the newest RBAC policy.
func (req *listRequest) authorizeDeletion() *problem {
	s := req.session()
	if p := denied(s.Renew()); p != nil {
		return p
	}
	return denied(s.CheckPrefix(access.Write|access.List, string(req.query.Prefix)))
}

// deletionCounts counts the keys of a deletion by their outcomes.
type deletionCounts struct {
	deleted     int64 // keys that existed and were deleted
	unknown     int   // keys that may or may not have been deleted
	unavailable int   // keys that were not deleted, for any reason other than overload
	overloaded  int   // keys that were not deleted, because a node was overloaded
}

// add counts the deletion of one key. A key that no longer existed is not counted.
func (c *deletionCounts) add(d *routing.Decision) {
	switch {
	case d.Verdict == routing.OutcomeUnknown:
		c.unknown++
	case d.Verdict == routing.Responded && d.Response.Outcome == replica.Overloaded:
		c.overloaded++
	case d.Verdict == routing.Responded && d.Response.Outcome == replica.PreconditionFailed: // the key is gone
	case d.Verdict != routing.Responded || d.Response.Outcome != replica.Done:
		c.unavailable++
	case d.Response.Result.Existed:
		c.deleted++
	}
}

// problem returns the problem of a deletion of total keys, or nil if none has failed. An unknown outcome takes
// precedence, because the other problems promise that the failed keys were not deleted.
func (c *deletionCounts) problem(total int) *problem {
	keys := fmt.Sprintf("%d of %d keys", c.unknown+c.unavailable+c.overloaded, total)
	switch {
	case c.unknown > 0:
		return outcomeUnknown.with(keys + " may not have been deleted; retry the request")
	case c.unavailable > 0:
		return unavailable.with(keys + " were not deleted, because their partitions are unavailable; " +
			"retry the request")
	case c.overloaded > 0:
		return overloaded.with(keys + " were not deleted, because a node is short of memory " +
			"or its disk is overloaded; retry the request after Retry-After")
	}
	return nil
}

// deleteAll deletes each of the items independently. The timeout applies to all of them together.
//
// A client that has given up may write the keys again, so only the listed values are deleted at first. A key that has
// changed since the list must go too, because its new value may be derived from the old one, but only while the client
// still waits.
func (g *Gateway) deleteAll(ctx context.Context, items []listing.Item, timeout time.Duration) (counts deletionCounts) {
	deadline := g.backend.Now().Add(timeout)
	httpguard.AbortIfPaused(ctx) // the deadline would not count an earlier pause of the process

	listed := func(i int) replica.Operation { return request.DeletionOf(items[i].Name, items[i].ETag) }
	changed := g.deleteEach(ctx, len(items), listed, deadline, &counts)

	anyValue := func(i int) replica.Operation { return replica.Operation{Action: replica.Delete, Key: changed[i]} }
	g.deleteEach(ctx, len(changed), anyValue, deadline, &counts)
	return counts
}

// deleteEach runs n deletions, unless the client has left. It returns the keys that have a value other than the expected
// one, and counts the others.
func (g *Gateway) deleteEach(
	ctx context.Context, n int, deletion func(i int) replica.Operation, deadline replica.Time, counts *deletionCounts,
) (changed [][]byte) {
	m := g.backend.Map()
	isFenced := m == nil // since the keys were listed, another process has replaced the node
	if n == 0 || isFenced || ctx.Err() != nil {
		counts.unavailable += n
		return nil
	}

	f := g.requests.AcquireForwarder(request.NoBody)
	defer f.Finish()
	f.Operations = slices.Grow(f.Operations, n)
	for i := range n {
		op := &f.Add(deletion(i)).Op
		op.Partition = partition.Of(op.Key, len(m.Partitions))
		op.Deadline = deadline
	}
	f.Run(ctx, g.backend.Now())

	for i := range f.Operations {
		o := &f.Operations[i]
		if o.Decision.Verdict == routing.Responded && request.HasOtherValue(&o.Decision.Response) {
			changed = append(changed, o.Op.Key)
		} else {
			counts.add(&o.Decision)
		}
	}
	return changed
}
