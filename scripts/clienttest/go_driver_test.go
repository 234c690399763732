package clienttest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
)

// request is a call of a driver, or an operation or a check in it. Those two are written as in the HTTP API.
type request struct {
	Op             string `json:"op"`
	Key            string `json:"key"`
	Value          string `json:"value"`
	ETag           string `json:"etag"`
	TTL            int64  `json:"ttl_ms"`
	IfMatch        string `json:"if_match"`
	IfAbsent       bool   `json:"if_absent"`
	IdempotencyKey string `json:"idempotency_key"`
	Name           string `json:"name"` // the name of a lock

	Prefix   string `json:"prefix"`
	After    string `json:"after"`
	Before   string `json:"before"`
	Reverse  bool   `json:"reverse"`
	PerKey   bool   `json:"per_key"`
	PageSize int    `json:"page_size"`

	Keys       []string  `json:"keys"`
	Operations []request `json:"operations"`
	Checks     []request `json:"checks"`
	Then       []request `json:"then"`
	Else       []request `json:"else"`
	Delta      int64     `json:"delta"`
	Absent     bool      `json:"absent"`
	AtLeast    *int64    `json:"at_least"`
	AtMost     *int64    `json:"at_most"`
}

type object = map[string]any

// goDriver has at most one watch, one mirror and one lock at a time, as every driver does.
type goDriver struct {
	client    *client.Client
	nextEvent func() (client.Event, error, bool)
	nextView  func() (*client.View, error, bool)
	lock      *lock.Lock
}

func runGoDriver() error {
	c, err := newGoClient()
	if err != nil {
		return err
	}
	defer c.Close()

	d := &goDriver{client: c}
	in := json.NewDecoder(os.Stdin)
	out := json.NewEncoder(os.Stdout)
	for last := (response{}); ; {
		var r request
		if err := errors.Join(out.Encode(last), in.Decode(&r)); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		last = responseOf(d.call(context.Background(), &r))
	}
}

func newGoClient() (*client.Client, error) {
	timeout, err := time.ParseDuration(os.Getenv(timeoutVariable) + "ms")
	if err != nil {
		return nil, err
	}

	config := client.Config{Servers: strings.Split(os.Getenv(nodesVariable), ","), Timeout: timeout}
	if file := os.Getenv(tokenFileVariable); file != "" {
		config.Token = client.TokenFile(file)
	}
	if file := os.Getenv(caVariable); file != "" {
		ca, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(ca)
	}
	return client.New(config)
}

func responseOf(result any, err error) response {
	if err == nil {
		return response{Result: result}
	}

	r := response{Error: "other", Message: err.Error()}
	if e, ok := errors.AsType[*client.Error](err); ok {
		r.Code = e.Code
	}
	switch {
	case errors.Is(err, client.ErrOutcomeUnknown):
		r.Error = outcomeUnknown
	case errors.Is(err, client.ErrNotFound):
		return response{}
	case errors.Is(err, client.ErrPreconditionFailed):
		r.Error = preconditionFailed
	case errors.Is(err, client.ErrNotApplied), errors.Is(err, client.ErrNoResult):
		r.Error = notApplied
	case errors.Is(err, lock.ErrLocked):
		r.Error = locked
	case errors.Is(err, lock.ErrLost):
		r.Error = lockLost
	}
	return r
}

func (d *goDriver) call(ctx context.Context, r *request) (any, error) {
	c := d.client
	ttl := time.Duration(r.TTL) * time.Millisecond
	switch r.Op {
	case "get":
		return valueResult(c.Get(ctx, r.Key))
	case "wait":
		return valueResult(c.Wait(ctx, r.Key, r.ETag))
	case "put":
		result, err := c.Put(ctx, r.Key, []byte(r.Value), r.options()...)
		if err != nil {
			return nil, err
		}
		return result.ETag, nil
	case "set_ttl":
		result, err := c.Touch(ctx, r.Key, ttl)
		if err != nil {
			return nil, err
		}
		return result.ETag, nil
	case "delete":
		_, err := c.Delete(ctx, r.Key, r.options()...)
		return nil, err
	case "list":
		return d.list(ctx, r)
	case "batch":
		return d.batch(ctx, r)
	case "transact":
		return d.transact(ctx, r)
	case "update":
		return nil, d.incrementAll(ctx, r.Keys)
	case "watch":
		d.nextEvent, _ = iter.Pull2(c.Watch(ctx, r.Prefix, client.WithInitial(), client.WithValues(), client.IgnoreTTL()))
		return nil, nil
	case "next_event":
		return d.event()
	case "mirror":
		mirror, err := c.Mirror(ctx, r.Prefix)
		if err == nil {
			d.nextView, _ = iter.Pull2(mirror.Views(ctx))
		}
		return nil, err
	case "next_view":
		return d.view()
	case "lock":
		return d.keepLock(lock.Acquire(ctx, c, r.Name, lock.Options{TTL: ttl, Value: r.Value}))
	case "try_lock":
		return d.keepLock(lock.TryAcquire(ctx, c, r.Name, lock.Options{TTL: ttl, Value: r.Value}))
	case "lock_owner":
		owner, err := lock.GetOwner(ctx, c, r.Name)
		if owner.Token == 0 {
			return nil, err
		}
		return object{"value": owner.Value, "token": strconv.FormatInt(owner.Token, 10)}, nil
	case "is_held":
		return d.lock.Err() == nil, nil
	case "put_locked":
		result, err := c.Txn().If(d.lock.Check()).Then(client.PutOp(r.Key, []byte(r.Value))).Do(ctx)
		return err == nil && result.Succeeded, err
	case "unlock":
		return nil, d.lock.Release(ctx)
	default:
		return nil, fmt.Errorf("unknown call %q", r.Op)
	}
}

func (r *request) options() (options []client.Option) {
	add := func(isSet bool, option client.Option) {
		if isSet {
			options = append(options, option)
		}
	}
	add(r.TTL != 0, client.TTL(time.Duration(r.TTL)*time.Millisecond))
	add(r.IfMatch != "", client.IfMatch(r.IfMatch))
	add(r.IfAbsent, client.IfAbsent())
	add(r.IdempotencyKey != "", client.IdempotencyKey(r.IdempotencyKey))
	add(r.After != "", client.After(r.After))
	add(r.Before != "", client.Before(r.Before))
	add(r.Reverse, client.Reverse())
	add(r.PerKey, client.PerKey())
	add(r.PageSize != 0, client.PageSize(r.PageSize))
	return options
}

func operationsOf(requests []request) (operations []client.Op) {
	for _, r := range requests {
		switch r.Op {
		case "get":
			operations = append(operations, client.GetOp(r.Key))
		case "put":
			operations = append(operations, client.PutOp(r.Key, []byte(r.Value), r.options()...))
		case "delete":
			operations = append(operations, client.DeleteOp(r.Key, r.options()...))
		case "increment":
			operations = append(operations, client.IncrementOp(r.Key, r.Delta))
		}
	}
	return operations
}

func (r *request) check() client.Check {
	switch {
	case r.Absent:
		return client.Absent(r.Key)
	case r.AtLeast != nil:
		return client.AtLeast(r.Key, *r.AtLeast)
	case r.AtMost != nil:
		return client.AtMost(r.Key, *r.AtMost)
	default:
		return client.Equals(r.Key, []byte(r.Value))
	}
}

func valueResult(v *client.Value, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return object{"value": string(v.Data), "etag": v.ETag}, nil
}

func (d *goDriver) list(ctx context.Context, r *request) (any, error) {
	items := []object{}
	for item, err := range d.client.List(ctx, r.Prefix, append(r.options(), client.WithValues())...) {
		if err != nil {
			return nil, err
		}
		items = append(items, object{"key": item.Key, "value": string(item.Value)})
	}
	return items, nil
}

func (d *goDriver) batch(ctx context.Context, r *request) (any, error) {
	results, err := d.client.Batch(ctx, operationsOf(r.Operations))
	if results == nil {
		return nil, err
	}

	objects := make([]object, len(results))
	for i, result := range results {
		objects[i] = object{}
		if name := responseOf(nil, result.Err).Error; name != "" {
			objects[i]["error"] = name
		} else if result.Value != nil {
			objects[i]["value"] = string(result.Value.Data)
		}
	}
	return objects, nil
}

// transact returns, for each operation, the value of a get, the sum of an increment, or nil.
func (d *goDriver) transact(ctx context.Context, r *request) (any, error) {
	txn := d.client.Txn().Then(operationsOf(r.Then)...).Else(operationsOf(r.Else)...)
	for _, check := range r.Checks {
		txn.If(check.check())
	}
	result, err := txn.Do(ctx, r.options()...)
	if err != nil {
		return nil, err
	}

	branch := r.Then
	if !result.Succeeded {
		branch = r.Else
	}
	values := make([]any, len(branch))
	for i, op := range result.Results {
		if branch[i].Op == "increment" {
			values[i] = strconv.FormatInt(op.Sum, 10)
		} else if op.Value != nil {
			values[i] = string(op.Value.Data)
		}
	}
	return object{"succeeded": result.Succeeded, "values": values}, nil
}

func (d *goDriver) incrementAll(ctx context.Context, keys []string) error {
	return d.client.Update(ctx, keys, func(values map[string]*client.Value) (puts []client.Op, _ error) {
		for _, key := range keys {
			n := 0
			if v := values[key]; v != nil {
				n, _ = strconv.Atoi(string(v.Data))
			}
			puts = append(puts, client.PutOp(key, []byte(strconv.Itoa(n+1))))
		}
		return puts, nil
	})
}

var eventTypes = map[client.EventKind]string{
	client.EventItem: "item", client.EventSynced: "synced", client.EventResync: "resync",
	client.EventPut: "put", client.EventDelete: "delete",
}

// event returns the next event that has one of the eventTypes.
func (d *goDriver) event() (any, error) {
	for {
		event, err, _ := d.nextEvent()
		if name := eventTypes[event.Kind]; name != "" || err != nil {
			return object{"type": name, "key": event.Key, "value": string(event.Value)}, err
		}
	}
}

func (d *goDriver) view() (any, error) {
	view, err, _ := d.nextView()
	if err != nil {
		return nil, err
	}

	values := object{}
	for item := range view.List("") {
		values[item.Key] = string(item.Value)
	}
	return values, nil
}

// keepLock returns the token as a string, because many JSON decoders would round the number.
func (d *goDriver) keepLock(l *lock.Lock, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	d.lock = l
	return strconv.FormatInt(l.Token(), 10), nil
}
