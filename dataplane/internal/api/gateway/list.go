package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// lastLineTimeout is how long a client may take to read the rest of a list after it has lost its permissions.
const lastLineTimeout = time.Second

// listRequest is a request that lists or deletes the keys with a prefix.
type listRequest struct {
	exchange
	query listQuery
}

// list serves a page of keys, or all keys as a stream of lines.
func (g *Gateway) list(w http.ResponseWriter, r *http.Request) {
	req := listRequest{exchange: g.newExchange(w, r, request.MethodList)}
	defer req.finish()
	req.fail(req.serve())
}

// serve sends the list, or returns the problem that prevented it. It authorizes the whole prefix, and stops if the
// caller loses the permission while the list is being sent.
func (req *listRequest) serve() (p *problem) {
	if req.query, p = req.gateway.parseListQuery(req.r); p != nil {
		return p
	}
	req.lines.setPrefix(req.query.Prefix)

	needed := listPermission(&req.query.Query)
	if p = denied(req.session().Check(needed)); p != nil {
		return p
	}
	if req.gateway.requiresAuthorization() {
		unfollow := req.followPermission(needed)
		defer unfollow()

		// A client that has lost its permission must not prolong the response by reading slowly.
		w := req.w
		stop := context.AfterFunc(req.r.Context(), func() { w.endWithin(lastLineTimeout) })
		defer stop()
	}

	if acceptsLines(req.r) {
		return req.stream()
	}
	page, p := req.nextPage()
	if p != nil {
		return p
	}
	req.respondJSON(page.Bytes(), func(w *jsonWriter) { writePage(w, &page, req.query.Position()) })
	return nil
}

// stream sends all keys, one per line, page by page. Only a problem with the first page can be reported as an HTTP
// status. Later ones are reported in the last line.
func (req *listRequest) stream() *problem {
	if req.r.URL.Query().Has("limit") {
		return badLimit.with("an application/x-ndjson response always contains all keys; " +
			"leave out limit, or ask for a page in application/json")
	}

	req.query.Limit = maxListLimit // large pages are cheaper, because each one searches every partition
	req.query.Continues = true
	page, p := req.nextPage()
	if p != nil {
		return p
	}

	req.setConnectionHeader()
	h := req.w.Header()
	h[headerCacheControl] = noStore
	h[headerContentType] = linesType

	req.outcome = request.OutcomeTruncated // until the last page is sent
	first := page.At
	for p == nil {
		if req.sendPage(&page) != nil {
			return nil // the connection is broken, so no problem can be reported
		}
		if !page.More {
			req.outcome = request.OutcomeOK
			end := endLine{End: true, IsSnapshot: first != nil && page.At == first}
			_, _ = req.w.Write(httpguard.MarshalJSON(end)) // if the write fails, the client has gone
			return nil
		}
		page, p = req.nextPage()
	}

	p = p.with(req.visibleDetail(p.code, p.detail))
	last := endLine{Error: p.errorResponse().Problem(), listNext: newListNext(req.query.Position())}
	_, _ = req.w.Write(httpguard.MarshalJSON(last)) // if the write fails, the client has gone
	return nil
}

// nextPage returns the next page, and advances the query past that page. The page's memory is reserved until the
// next call.
func (req *listRequest) nextPage() (listing.Page, *problem) {
	if lost := lostPermission(req.r.Context()); lost != nil {
		return listing.Page{}, lost
	}

	page, p := req.readPage()
	if lost := lostPermission(req.r.Context()); lost != nil {
		return page, lost // losing the permission cancels the read, so p would only report that cancellation
	}
	if p != nil {
		return page, p
	}

	req.query.Advance(&page)
	return page, nil
}

// readPage releases the memory of the previous page, and collects the next one from all partitions.
func (req *listRequest) readPage() (listing.Page, *problem) {
	req.releaseResponse()
	m, p := req.servingMap()
	if p != nil {
		return listing.Page{}, p
	}
	q := &req.query.Query
	if (q.Reverse || q.Before != nil) && m.ClusterVersion < partition.ClusterVersion6 {
		return listing.Page{}, badParameter.with("reverse and before need cluster version 6; " +
			"upgrade all servers, and run holdfast upgrade finish")
	}

	ctx, cancel := context.WithTimeout(req.r.Context(), req.query.timeout)
	defer cancel()
	q.IsBusy = req.gateway.busyRanges.Contains(q)
	page, err := listing.Gather(ctx, req.gateway.backend, q, req.reservePage)
	req.gateway.busyRanges.Note(q, &page)
	if _, p := req.servingMap(); p != nil { // the page may have waited for the map that begins a restore
		return listing.Page{}, p
	}
	return page, problemOf(request.ListError(err))
}

// reservePage grows or shrinks the reservation for the current page, and reports whether that succeeded.
func (req *listRequest) reservePage(bytes int) bool {
	if req.hasResponseMemory() && int64(bytes) < req.transfer.Reserved() {
		req.gateway.requests.ResponseMemory.Shrink(req.transfer, int64(bytes))
	}
	return req.reserveResponse(bytes)
}

// sendPage sends a page as lines. If the memory budget aborts the response because the client is slow, the client
// gets a truncated list and a closed connection.
func (req *listRequest) sendPage(page *listing.Page) error {
	// The time that the node takes to read the next page must not count against the client.
	defer req.gateway.requests.ResponseMemory.RestartClock(req.transfer, budget.Client{})
	req.beginSending()

	w := newJSONWriter(page.Bytes(), req.send)
	writeLines(w, page)
	w.flush()
	if w.err != nil {
		return w.err
	}
	return req.w.FlushError()
}
