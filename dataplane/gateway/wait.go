package gateway

import (
	"context"
	"errors"
	"net/http"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/watch"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
)

// errHasResponded ends the watch of a GET that got its response.
var errHasResponded = errors.New("the client has got its response")

// serveWait serves a GET or HEAD that waits for a change of its key. A watch says when to read the key
// again. So the response is always that of an ordinary GET.
func (req *kvRequest) serveWait() {
	g, limit := req.gateway, req.gateway.limits.DefaultTimeout
	req.w.expectLongWait()
	ctx, unfollow := g.session(req.r).Follow(req.r.Context(), func(c *access.Caller) error { return c.CheckKey(access.Read, req.key) })
	defer unfollow()
	req.r = req.r.WithContext(ctx) // reads end with it too
	if !req.awaitPartition() {
		return
	}
	req.query.timeout = req.query.wait + limit // for the texts of errors
	req.deadline = g.backend.Now().Add(req.query.timeout - req.mapWait)
	if req.read(true) {
		return
	}
	target := watch.Target{Text: req.key, IsKey: true, IgnoreTTL: req.query.ignoreTTL}
	ctx, open, why := g.watches.begin(ctx, req.r.RemoteAddr)
	if why != nil {
		req.endWait(why)
		return
	}
	defer g.watches.remove(open)
	waiting, cancel := context.WithDeadline(ctx, req.startedAt.Add(req.query.wait))
	defer cancel()
	err := g.backend.Watch(waiting, watch.Request{Target: target}, func(c *watch.Content) error {
		if kind := c.Events[0].Kind; kind != watch.Synced && kind != watch.Changed {
			return nil
		}
		req.findPartition(g.backend.Map()) // it may have another primary since the request came
		if req.read(true) {
			return errHasResponded
		}
		return nil
	})
	why = endOfContext(ctx)
	switch {
	case errors.Is(err, errHasResponded):
	case why != nil:
		req.endWait(why)
	case waiting.Err() != nil:
		req.read(false)
	default:
		req.fail(&unavailable, "this node cannot wait for a change: "+err.Error())
	}
}

// endWait responds early, because the node has ended the watch.
func (req *kvRequest) endWait(why *watchEnd) {
	if why.problem != nil {
		req.reject(why.problem, why.detail)
		return
	}
	req.read(false)
}

// hasLostRight reports whether a GET that waits has ended because its caller has lost the right to read the key.
// Then it has sent the response.
func (req *kvRequest) hasLostRight() bool {
	if req.query.wait == 0 || httpaccess.LostRight(req.r.Context()) == nil {
		return false
	}
	req.endWait(endOfContext(req.r.Context()))
	return true
}

// mustWait reports whether a read has not found what the client waits for: with If-None-Match another
// value, or none, and otherwise any value.
func (req *kvRequest) mustWait(a *replica.Answer) bool {
	switch a.Outcome {
	case replica.NotFound:
		return req.condition.IfNoneMatch == nil && !req.condition.IfNoneMatchAny
	case replica.Found:
		return readStatus(&req.condition, etagOf(a)) == http.StatusNotModified
	default:
		return false
	}
}
