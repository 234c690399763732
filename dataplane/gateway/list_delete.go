package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// deletedKeys is the response to a deletion of many keys.
type deletedKeys struct {
	Deleted int64 `json:"deleted"` // keys that had a value
	listNext
}

// deletePrefix deletes the next keys with a prefix: as many as the limit says. The client repeats the
// request with the returned position, until there is none. After an error some keys may be
// deleted, and the client can repeat the request.
func (g *Gateway) deletePrefix(w http.ResponseWriter, r *http.Request) {
	l := listRequest{gateway: g, w: w.(*responseWriter), r: r, startedAt: time.Now()}
	defer l.finish()
	q, p, detail := g.parseListQuery(r)
	switch {
	case p != nil:
	case len(q.Delimiter) > 0:
		p, detail = &badParameter, "a deletion has no delimiter; leave it out"
	case len(q.Prefix) == 0 && !q.confirmed:
		p = &confirmationNeeded
	case len(r.Header[headerIfMatch])+len(r.Header[headerIfNoneMatch]) > 0:
		p, detail = &badCondition, "a deletion of many keys has no conditions; leave them out. Nothing was applied"
	}
	judge := func() error {
		if err := g.session(r).Renew(); err != nil {
			return err
		}
		return g.session(r).CheckPrefix(access.Write|access.List, string(q.Prefix))
	}
	if p == nil {
		if err := judge(); err != nil {
			p, detail = denied(err)
		}
	}
	if p != nil {
		l.reject(p, detail)
		return
	}
	l.query = q
	page, p, detail := l.next()
	if p != nil {
		l.reject(p, detail)
		return
	}
	if err := judge(); err != nil { // the list may have waited for partitions
		l.reject(denied(err))
		return
	}
	counts := g.deleteAll(r.Context(), page.Items, q.timeout)
	if p, detail := counts.problem(len(page.Items)); p != nil {
		l.reject(p, detail)
		return
	}
	out := deletedKeys{Deleted: counts.deleted}
	if page.More {
		out.listNext = newListNext(l.query.After)
	}
	l.outcome = outcomeOK
	g.setConnection(w.Header())
	writeJSON(w, out)
}

// deletionCounts count the keys of a deletion by their outcomes.
type deletionCounts struct {
	deleted                          int64 // they had a value
	unknown, unavailable, overloaded int
}

// problem returns the error of a deletion of so many keys, or nil.
func (c *deletionCounts) problem(keys int) (p *problem, detail string) {
	failed := fmt.Sprintf("%d of %d keys", c.unknown+c.unavailable+c.overloaded, keys)
	switch {
	case c.unknown > 0:
		return &outcomeUnknown, failed + " may not be deleted; send the request again"
	case c.unavailable > 0:
		return &unavailable, failed + " were not deleted, because their partitions are unavailable; send the request again"
	case c.overloaded > 0:
		return &overloaded, failed + " were not deleted, because a node is short of memory; send the request again after Retry-After"
	}
	return nil, ""
}

// deleteAll deletes keys. The timeout is that of all keys together.
func (g *Gateway) deleteAll(ctx context.Context, items []listing.Item, timeout time.Duration) (counts deletionCounts) {
	m := g.backend.Map()
	if m == nil { // the node was fenced after the list
		return deletionCounts{unavailable: len(items)}
	}
	f, now := g.acquireForwarder(0), g.backend.Now()
	defer f.finish()
	httpguard.AbortIfPaused(ctx)
	f.operations = slices.Grow(f.operations, len(items))
	for i := range items {
		key := items[i].Name
		f.add(replica.Operation{Action: replica.Delete, Partition: partition.Of(key, len(m.Partitions)), Key: key, Deadline: now.Add(timeout)})
	}
	f.run(ctx, now)
	for i := range f.operations {
		switch d := &f.operations[i].decision; {
		case d.Verdict == routing.OutcomeUnknown:
			counts.unknown++
		case d.Verdict == routing.Answered && d.Answer.Outcome == replica.Overloaded:
			counts.overloaded++
		case d.Verdict != routing.Answered || d.Answer.Outcome != replica.Done:
			counts.unavailable++
		case d.Answer.Result.Existed:
			counts.deleted++
		}
	}
	return counts
}
