package gateway

import (
	"context"
	"crypto/rand"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
	"github.com/holdfast-io/holdfast/dataplane/watch"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

// routeRights has the right that each route requires, with authorization. A route without a row is
// refused, and a test fails. A PerKey handler judges the keys itself, with Gateway.session.
var routeRights = map[httpaccess.Route]httpaccess.Right{
	{Method: "GET", Pattern: "/livez"}:           httpaccess.Public,
	{Method: "GET", Pattern: "/startupz"}:        httpaccess.Public,
	{Method: "GET", Pattern: "/readyz"}:          httpaccess.Public, // the reason needs the capability view
	{Method: "GET", Pattern: "/syncz"}:           httpaccess.Public, // the same
	{Method: "GET", Pattern: "/v1/openapi.yaml"}: httpaccess.Public,

	{Method: "GET", Pattern: "/v1/partitions"}:      httpaccess.Identified, // clients find nodes with these
	{Method: "GET", Pattern: "/v1/partitions/{id}"}: httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/nodes"}:           httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/cluster"}:         httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/locate/*"}:        httpaccess.Identified,

	{Method: "GET", Pattern: "/v1/kv"}:      httpaccess.PerKey,
	{Method: "DELETE", Pattern: "/v1/kv"}:   httpaccess.PerKey,
	{Method: "GET", Pattern: "/v1/kv/*"}:    httpaccess.PerKey,
	{Method: "PUT", Pattern: "/v1/kv/*"}:    httpaccess.PerKey,
	{Method: "PATCH", Pattern: "/v1/kv/*"}:  httpaccess.PerKey,
	{Method: "DELETE", Pattern: "/v1/kv/*"}: httpaccess.PerKey,
	{Method: "POST", Pattern: "/v1/batch"}:  httpaccess.PerKey,
	{Method: "POST", Pattern: "/v1/txn"}:    httpaccess.PerKey,
	{Method: "GET", Pattern: "/v1/watch"}:   httpaccess.PerKey,
	{Method: "POST", Pattern: "/v1/watch"}:  httpaccess.PerKey,

	{Method: "GET", Pattern: "/metrics"}:              httpaccess.Capability(access.View),
	{Method: "GET", Pattern: "/v1/compact"}:           httpaccess.Capability(access.View),
	{Method: "GET", Pattern: "/v1/quarantine"}:        httpaccess.Capability(access.View),
	{Method: "POST", Pattern: "/v1/compact"}:          httpaccess.Capability(access.Operate),
	{Method: "POST", Pattern: "/v1/quarantine/empty"}: httpaccess.Capability(access.Operate),
	{Method: "GET", Pattern: httpprofile.Route}:       httpaccess.Capability(access.Admin),
}

// SetAccessTable judges requests with another access table from now on. Without authorization it does
// nothing.
func (g *Gateway) SetAccessTable(t *access.Table) { g.authorizer.SetTable(t) }

// ConfirmAccessTable says when a coordinator has last confirmed the access table.
func (g *Gateway) ConfirmAccessTable(at time.Time) { g.authorizer.ConfirmTable(at) }

// session returns the caller of a request, which judges each decoded key. It is nil without
// authorization; its methods then allow everything.
func (g *Gateway) session(r *http.Request) *httpaccess.Session { return g.authorizer.Session(r) }

// denied returns the problem for an error of a session.
func denied(err error) (p *problem, detail string) {
	refusal := httpaccess.RefusalOf(err)
	for _, p := range []*problem{&unauthenticated, &permissionDenied} {
		if p.code == refusal.Code {
			return p, refusal.Detail
		}
	}
	return &unavailable, refusal.Detail
}

// verbsFor returns what an operation on one key needs. A condition tells whether the key exists, so it
// needs the right to read it.
func verbsFor(action replica.Action, isConditional bool) access.Verbs {
	switch {
	case action == replica.Get:
		return access.Read
	case action == replica.Touch || isConditional:
		return access.Write | access.Read
	}
	return access.Write
}

func isConditional(c *replica.Condition) bool {
	return c.IfMatchAny || c.IfNoneMatchAny || c.IfMatch != nil || c.IfNoneMatch != nil
}

// authorize judges the key of a request, before its body is read. Without the right to read it, the
// response does not tell whether the key exists.
func (req *kvRequest) authorize() (p *problem, detail string) {
	if req.gateway.authorizer == nil {
		return nil, ""
	}
	s := req.gateway.session(req.r)
	hasCondition := len(req.r.Header[headerIfMatch])+len(req.r.Header[headerIfNoneMatch]) > 0
	if err := s.CheckKey(verbsFor(req.action, hasCondition), req.key); err != nil {
		return denied(err)
	}
	if req.role = s.Role(); !s.MayRead(req.key) {
		req.hidesExistence, req.trace = true, nil // the route shows whether a DELETE was stored
	}
	return nil, ""
}

// slowBodyTime is how long a body may take before its caller is judged again.
const slowBodyTime = time.Second

// authorizeAfterBody judges the caller again if the body took long: it may have lost its right meanwhile. Batches and
// transactions judge their keys later, by the renewed rights.
func (req *kvRequest) authorizeAfterBody() (p *problem, detail string) {
	if req.gateway.authorizer == nil || time.Since(req.startedAt) < slowBodyTime {
		return nil, ""
	}
	if err := req.gateway.session(req.r).Renew(); err != nil {
		return denied(err)
	}
	if req.action == replica.Put {
		return req.authorize()
	}
	return nil, ""
}

// endWithRight calls stop when the caller loses the right to read the values, until end is called. It is for large
// responses, which a client may read slowly.
func (req *kvRequest) endWithRight(stop func()) (end func()) {
	right := req.valuesRight
	if key := req.key; req.action == replica.Get { // with req in the function, all requests would be on the heap
		right = func(c *access.Caller) error { return c.CheckKey(access.Read, key) }
	}
	if req.gateway.authorizer == nil || right == nil {
		return func() {}
	}
	ctx, unfollow := req.gateway.session(req.r).Follow(req.r.Context(), right)
	cancel := context.AfterFunc(ctx, stop)
	return func() {
		cancel()
		unfollow()
	}
}

// hideAbsence makes the primary store a DELETE also if the key has no value. Otherwise the time that it
// takes, and the ETags of later writes, would tell the caller that.
func hideAbsence(op *replica.Operation) {
	if op.Action == replica.Delete {
		op.Idempotency = newIdempotency("", rand.Text(), op) // the results of such writes are remembered
	}
}

// transactionVerbs has what the operations of a transaction need.
var transactionVerbs = map[transaction.Action]access.Verbs{
	transaction.Get: access.Read, transaction.Put: access.Write, transaction.Delete: access.Write,
	transaction.Touch: access.Write | access.Read, transaction.Increment: access.Write | access.Read,
}

// authorizeTransaction judges the checks, and the operations of both branches: a caller could learn from
// a branch that does not run whether the checks hold. ReturnCurrent returns a value of a check's key.
func (req *kvRequest) authorizeTransaction(t *transaction.Transaction) (p *problem, detail string) {
	if req.gateway.authorizer == nil {
		return nil, ""
	}
	s := req.gateway.session(req.r)
	if err := s.Check(transactionRight(t)); err != nil {
		return denied(err)
	}
	req.role = s.Role()
	for key := range t.Keys {
		if !s.MayRead(string(key)) {
			req.trace = nil // see authorize
		}
	}
	return nil, ""
}

// transactionRight returns what a transaction needs, as a function that is asked again while its values are sent.
func transactionRight(t *transaction.Transaction) func(*access.Caller) error {
	return func(c *access.Caller) error {
		for i := range t.Checks {
			if err := c.CheckKey(access.Read, string(t.Checks[i].Key)); err != nil {
				return err
			}
		}
		for _, branch := range [2][]transaction.Op{t.Then, t.Else} {
			for i := range branch {
				if err := c.CheckKey(transactionVerbs[branch[i].Action], string(branch[i].Key)); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

// watchRight returns what a watch needs, as a function that is asked again while it runs.
func watchRight(q *watch.Request) func(*access.Caller) error {
	verbs := access.Watch
	if q.Values {
		verbs |= access.Read
	}
	if q.Initial {
		verbs |= access.List
	}
	return func(c *access.Caller) error {
		if q.Target.IsKey {
			return c.CheckKey(verbs, q.Target.Text)
		}
		return c.CheckPrefix(verbs, q.Target.Text)
	}
}
