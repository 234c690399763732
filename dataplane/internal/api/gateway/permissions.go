package gateway

import (
	"context"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// session returns the caller's session, which handlers use to authorize each key. When authorization is off, the
// session is nil and allows everything.
func (e *exchange) session() *httpaccess.Session { return e.gateway.authorizer.Session(e.r) }

// denied returns the problem for an error of a session, or nil if err is nil.
func denied(err error) *problem { return problemOf(request.AccessError(err)) }

// A permission returns an error unless the caller is authorized. A long-running request evaluates its permission
// again whenever the RBAC policy changes.
type permission func(*access.Caller) error

// follow cancels the request's context when the caller loses a permission. Call end at the end of the request.
func (e *exchange) follow(needed permission) (end func()) {
	if e.gateway.authorizer == nil {
		return func() {}
	}
	ctx, end := e.session().Follow(e.r.Context(), needed)
	e.r = e.r.WithContext(ctx)
	return end
}

// lostPermission returns a problem if follow cancelled ctx because the caller lost its permission.
func lostPermission(ctx context.Context) *problem { return denied(httpaccess.LostPermission(ctx)) }

// verbsFor returns the verbs that an operation on a single key requires. A condition reveals whether the key
// exists, so it requires permission to read the key.
func verbsFor(action replica.Action, isConditional bool) access.Verbs {
	switch {
	case action == replica.Get:
		return access.Read
	case action == replica.Touch || isConditional:
		return access.Write | access.Read
	}
	return access.Write
}

// stopWhenDenied aborts a large response, which a client may read slowly, if the caller loses the permission to read
// its values before end is called.
func (e *exchange) stopWhenDenied(needed permission) (end func()) {
	if e.gateway.authorizer == nil || e.memory == nil {
		return func() {}
	}

	unfollow := e.follow(needed)
	ctx := e.r.Context()
	w := e.w
	cancel := context.AfterFunc(ctx, func() {
		if lostPermission(ctx) != nil { // Close also cancels ctx, but must not cut off the results
			w.stop()
		}
	})

	return func() {
		cancel()
		unfollow()
	}
}

// readPermission returns the permission required to read a key.
func readPermission(key string) permission {
	return func(c *access.Caller) error { return c.CheckKey(access.Read, key) }
}

// transactionVerbs lists the verbs that each operation of a transaction requires.
var transactionVerbs = map[transaction.Action]access.Verbs{
	transaction.Get:       access.Read,
	transaction.Put:       access.Write,
	transaction.Delete:    access.Write,
	transaction.Touch:     access.Write | access.Read,
	transaction.Increment: access.Write | access.Read,
}

// transactionPermission returns the permission that a transaction requires. It covers both branches, because a
// caller could otherwise learn from the branch that does not run whether the checks hold. The keys of the checks must
// be readable, not least because ReturnCurrent returns their values.
func transactionPermission(t *transaction.Transaction) permission {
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

// watchPermission returns the permission that a watch requires.
func watchPermission(q *watch.Request) permission {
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

// listPermission returns the permission that a list requires for its whole prefix.
func listPermission(q *listing.Query) permission {
	verbs := access.List
	prefix := string(q.Prefix)
	if q.Values {
		verbs |= access.Read
	}
	return func(c *access.Caller) error { return c.CheckPrefix(verbs, prefix) }
}
