package clustertest

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// optionTrial makes calls in a cluster whose only keys with the prefix are k/a, which has a TTL, and k/b/c.
type optionTrial struct {
	t    *testing.T
	ctx  context.Context
	c    *client.Client
	etag string // of k/a
}

func (o *optionTrial) reset() {
	_, err := o.c.DeletePrefix(o.ctx, "k/")
	must(o.t, err)
	_, err = o.c.Put(o.ctx, "k/b/c", []byte("2"))
	must(o.t, err)
	put, err := o.c.Put(o.ctx, "k/a", []byte("1"), client.TTL(time.Hour))
	must(o.t, err)
	o.etag = put.ETag
}

func (o *optionTrial) isUnchanged() bool {
	v, err := o.c.Get(o.ctx, "k/a")
	return err == nil && v.ETag == o.etag
}

// firstError returns the error of an iterator's first element.
func firstError[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		return err
	}
	return nil
}

func errorOf[T any](_ T, err error) error { return err }

// calls returns all calls that take options.
func (o *optionTrial) calls() map[string]func(...client.Option) error {
	ctx := o.ctx
	c := o.c
	type options = []client.Option
	calls := map[string]func(...client.Option) error{
		"Get":          func(x ...client.Option) error { return errorOf(c.Get(ctx, "k/a", x...)) },
		"Put":          func(x ...client.Option) error { return errorOf(c.Put(ctx, "k/a", nil, x...)) },
		"Touch":        func(x ...client.Option) error { return errorOf(c.Touch(ctx, "k/a", time.Minute, x...)) },
		"Delete":       func(x ...client.Option) error { return errorOf(c.Delete(ctx, "k/a", x...)) },
		"Wait":         func(x ...client.Option) error { return errorOf(c.Wait(ctx, "k/a", `"old"`, x...)) },
		"List":         func(x ...client.Option) error { return firstError(c.List(ctx, "k/", x...)) },
		"DeletePrefix": func(x ...client.Option) error { return errorOf(c.DeletePrefix(ctx, "k/", x...)) },
		"Watch":        func(x ...client.Option) error { return firstError(c.Watch(ctx, "k/", x...)) },
		"WatchKey":     func(x ...client.Option) error { return firstError(c.WatchKey(ctx, "k/a", x...)) },
		"Txn": func(x ...client.Option) error {
			return errorOf(c.Txn().Then(client.PutOp("k/a", nil)).Do(ctx, x...))
		},
		"TxnJSON": func(x ...client.Option) error {
			_, _, err := c.TxnJSON(ctx, []byte(`{"then":[{"op":"delete","key":"k/a"}]}`), x...)
			return err
		},
		"Mirror": func(x ...client.Option) error {
			m, err := c.Mirror(ctx, "k/", x...)
			if err == nil {
				m.Close()
			}
			return err
		},
	}

	for name, newOp := range map[string]func(options) client.Op{
		"GetOp":       func(x options) client.Op { return client.GetOp("k/a", x...) },
		"PutOp":       func(x options) client.Op { return client.PutOp("k/a", nil, x...) },
		"TouchOp":     func(x options) client.Op { return client.TouchOp("k/a", time.Minute, x...) },
		"DeleteOp":    func(x options) client.Op { return client.DeleteOp("k/a", x...) },
		"IncrementOp": func(x options) client.Op { return client.IncrementOp("k/a", 1, x...) },
	} {
		calls["Txn "+name] = func(x ...client.Option) error { return errorOf(c.Txn().Then(newOp(x)).Do(ctx)) }
		calls["Batch "+name] = func(x ...client.Option) error {
			results, err := c.Batch(ctx, []client.Op{newOp(x)})
			if err == nil {
				return results[0].Err
			}
			return err
		}
	}
	return calls
}

// Each option is given to each call. The documented ones are accepted, but not twice, and all others are rejected.
func TestOptionTakesEffectOrIsRejected(t *testing.T) {
	t.Parallel()
	conditional := []string{"Get", "Put", "Touch", "Delete", "Batch GetOp", "Batch PutOp", "Batch TouchOp", "Batch DeleteOp"}
	puts := []string{"Put", "Txn PutOp", "Batch PutOp"}
	values := append([]string{"Txn IncrementOp"}, puts...)
	writes := []string{"Put", "Touch", "Delete", "Txn", "TxnJSON"}
	watches := []string{"Watch", "WatchKey", "Mirror"}
	options := map[string]struct {
		option  client.Option
		takenBy []string
	}{
		"IfMatch":          {client.IfMatch(`"other"`), conditional},
		"IfMatch, no ETag": {client.IfMatch(), nil},
		"IfMatch, empty":   {client.IfMatch(""), nil},
		"IfNoneMatch":      {client.IfNoneMatch(`"other"`), conditional},
		"IfExists":         {client.IfExists(), conditional},
		"IfAbsent":         {client.IfAbsent(), conditional},
		"TTL":              {client.TTL(time.Second), values},
		"TTL, run out":     {client.TTL(0), nil},
		"KeepTTL":          {client.KeepTTL(), puts},
		"ContentType":      {client.ContentType("text/plain"), values},
		"ContentEncoding":  {client.ContentEncoding("gzip"), values},
		"IdempotencyKey":   {client.IdempotencyKey("once"), writes},
		"Stale":            {client.Stale(), []string{"Get", "List"}},
		"Explain":          {client.Explain(), append([]string{"Get", "Wait"}, writes...)},
		"WithValues":       {client.WithValues(), append([]string{"List"}, watches...)},
		"Delimiter":        {client.Delimiter("/"), []string{"List"}},
		"After":            {client.After("k/"), []string{"List", "DeletePrefix"}},
		"Before":           {client.Before("k/z"), []string{"List"}},
		"Reverse":          {client.Reverse(), []string{"List"}},
		"PerKey":           {client.PerKey(), []string{"List"}},
		"ReportSnapshot":   {client.ReportSnapshot(new(bool)), []string{"List"}},
		"PageSize":         {client.PageSize(1), []string{"List", "DeletePrefix"}},
		"WithInitial":      {client.WithInitial(), watches},
		"IgnoreTTL":        {client.IgnoreTTL(), append([]string{"Wait"}, watches...)},
		"FromCursor":       {client.FromCursor(""), []string{"Watch", "WatchKey"}},
		"the zero value":   {client.Option{}, nil},
	}

	synctest.Test(t, func(t *testing.T) {
		o := &optionTrial{t: t, ctx: t.Context(), c: delayedClient(t, startInBubble(t), nil)}
		wantRejected := func(what string, err error) {
			if !errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrUnavailable) || !o.isUnchanged() {
				t.Errorf("%s: got %v, want ErrInvalid and no change", what, err)
			}
		}

		for callName, call := range o.calls() {
			o.reset()
			for name, test := range options {
				what := callName + " with " + name
				if !slices.Contains(test.takenBy, callName) {
					wantRejected(what, call(test.option))
					continue
				}

				wantRejected(what+" twice", call(test.option, test.option))
				option := test.option
				if name == "IdempotencyKey" { // a name cannot be used for different writes
					option = client.IdempotencyKey(callName)
				}
				err := call(option)
				conditionFails := name == "IfMatch" || name == "IfAbsent"
				hasFailed := errors.Is(err, client.ErrPreconditionFailed) || errors.Is(err, client.ErrNotModified)
				if hasFailed != conditionFails || (err != nil && !hasFailed) {
					t.Errorf("%s: got %v, want a failed condition: %t", what, err, conditionFails)
				}
				o.reset()
			}
		}

		put := o.calls()["Put"]
		wantRejected("IfExists after IfMatch", put(client.IfMatch(`"other"`), client.IfExists()))
		wantRejected("IfNoneMatch after IfAbsent", put(client.IfAbsent(), client.IfNoneMatch(`"other"`)))
		wantRejected("TTL with KeepTTL", put(client.TTL(time.Second), client.KeepTTL()))
		wantRejected("PerKey with Stale", o.calls()["List"](client.PerKey(), client.Stale()))
		wantRejected("a check without an ETag", errorOf(
			o.c.Txn().If(client.ETag("k/a", "")).Then(client.DeleteOp("k/a")).Do(o.ctx)))
	})
}

func TestComputedTTLs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := &optionTrial{t: t, ctx: t.Context(), c: delayedClient(t, startInBubble(t), nil)}
		setters := map[string]func(time.Duration) error{
			"Put":   func(ttl time.Duration) error { return errorOf(o.c.Put(o.ctx, "k/a", nil, client.TTL(ttl))) },
			"Touch": func(ttl time.Duration) error { return errorOf(o.c.Touch(o.ctx, "k/a", ttl)) },
			"TouchOp": func(ttl time.Duration) error {
				return errorOf(o.c.Txn().Then(client.TouchOp("k/a", ttl)).Do(o.ctx))
			},
		}

		for name, setTTL := range setters {
			for ttl, want := range map[time.Duration]time.Duration{
				time.Minute - time.Microsecond: time.Minute,
				time.Minute + time.Nanosecond:  time.Minute + time.Millisecond,
				client.Forever:                 0,
			} {
				o.reset()
				must(t, setTTL(ttl))
				v, err := o.c.Get(o.ctx, "k/a")
				must(t, err)
				if v.ExpiresIn != want {
					t.Errorf("%s with %v: the value expires in %v, want %v", name, ttl, v.ExpiresIn, want)
				}
			}

			for _, runOut := range []time.Duration{0, -time.Nanosecond, -time.Second} {
				o.reset()
				if err := setTTL(runOut); !errors.Is(err, client.ErrInvalid) || !o.isUnchanged() {
					t.Errorf("%s with %v: got %v, want ErrInvalid and no change", name, runOut, err)
				}
			}
		}
	})
}

// All calls report a cluster that does not respond as unavailable, unless the caller has given up first.
func TestCallsWithoutClusterAreUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, err := client.New(client.Config{Servers: []string{"127.0.0.1:1"}, Timeout: time.Second})
		must(t, err)
		defer c.Close()

		for name, call := range (&optionTrial{ctx: t.Context(), c: c}).calls() {
			if err := call(); !errors.Is(err, client.ErrUnavailable) {
				t.Errorf("%s: got %v, want %v", name, err, client.ErrUnavailable)
			}
		}

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for name, call := range (&optionTrial{ctx: cancelled, c: c}).calls() {
			if err := call(); errors.Is(err, client.ErrUnavailable) || !errors.Is(err, context.Canceled) {
				t.Errorf("%s after a cancellation: got %v, want only %v", name, err, context.Canceled)
			}
		}
	})
}
