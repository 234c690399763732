package clustertest

import (
	"crypto/rand"
	"errors"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestTxn(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{Routing: client.Direct})
	ctx := t.Context()
	tag := "{" + rand.Text() + "}" // another one in each run
	name := tag + "\xffname"
	count := tag + "count"

	created, err := c.Txn().If(client.Absent(name), client.Absent(count)).
		Then(client.PutOp(name, []byte("a"), client.ContentType("text/x"), client.TTL(time.Hour)),
			client.IncrementOp(count, math.MinInt64)).
		Do(ctx, client.Explain())
	if err != nil || !created.Succeeded || created.Results[1].Sum != math.MinInt64 ||
		created.Results[0].Existed || created.Info.Partition == "" || created.Info.Route == "" {
		t.Fatalf("got %+v, %v, want two created values", created, err)
	}

	etag := created.Results[0].ETag
	read, err := c.Txn().If(client.ETag(name, etag), client.Exists(count), client.Equals(name, []byte("a"))).
		Then(client.GetOp(name), client.GetOp(tag+"none")).Else(client.DeleteOp(name)).Do(ctx)
	if err != nil || !read.Succeeded {
		t.Fatalf("got %+v, %v, want all checks to hold", read, err)
	}
	if v := read.Results[0].Value; string(v.Data) != "a" || v.ETag != etag || v.ContentType != "text/x" ||
		v.ExpiresIn <= 0 || read.Results[1].Value != nil || read.Results[1].Existed {
		t.Errorf("got results %+v, want the first value only", read.Results)
	}

	failed, err := c.Txn().If(client.Exists(name), client.Equals(name, nil)).Then(client.DeleteOp(name)).Else(client.GetOp(count)).ReturnCurrent().Do(ctx)
	if err != nil || failed.Succeeded || failed.FailedCheck != 1 || string(failed.Current.Data) != "a" ||
		string(failed.Results[0].Value.Data) != "-9223372036854775808" {
		t.Errorf("got %+v, %v, want the current value of the second check's key, and the count", failed, err)
	}

	var e *client.Error
	for want, txn := range map[string]*client.Txn{
		"not-an-integer":        c.Txn().Then(client.DeleteOp(count), client.IncrementOp(name, 1)),
		"integer-overflow":      c.Txn().Then(client.IncrementOp(count, -1)),
		"get-in-writing-branch": c.Txn().Then(client.DeleteOp(count), client.GetOp(name)),
		"bad-operation":         c.Txn().Then(client.DeleteOp(count, client.IfExists())),
	} {
		if result, err := txn.Do(ctx); result != nil || !errors.As(err, &e) || e.Code != want || !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("got %+v, %v, want %s", result, err, want)
		}
	}
	if v, err := c.Get(ctx, count); err != nil || string(v.Data) != "-9223372036854775808" {
		t.Errorf("after rejected transactions: got %v, %v, want the old count", v, err)
	}
}

// Concurrent updates append to keys of two partitions. Each sees equal values, and none is lost.
func TestUpdateAcrossPartitions(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{Routing: client.Direct, Timeout: time.Minute})
	low, high := "{bar}"+rand.Text(), "{foo}"+rand.Text()

	created, err := c.Txn().If(client.Absent(low)).Then(client.PutOp(low, nil), client.PutOp(high, nil)).Do(t.Context())
	if err != nil || !created.Succeeded || created.Results[0].ETag+created.Results[1].ETag != "" {
		t.Fatalf("got %+v, %v, want a success without ETags", created, err)
	}

	const updates = 8
	var running sync.WaitGroup
	for i := range byte(updates) {
		running.Go(func() {
			err := c.Update(t.Context(), []string{low, high}, func(values map[string]*client.Value) ([]client.Op, error) {
				a, b := values[low].Data, values[high].Data
				if string(a) != string(b) {
					t.Errorf("read %v and %v, want equal values", a, b)
				}
				return []client.Op{client.PutOp(low, append(a, i)), client.PutOp(high, append(b, i))}, nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()

	if v, err := c.Get(t.Context(), low); err != nil || len(v.Data) != updates {
		t.Errorf("got %+v, %v, want %d bytes", v, err, updates)
	}
}

func TestKeepTTL(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{})
	ctx := t.Context()
	for name, put := range map[string]func(key string, options ...client.Option) error{
		"put": func(key string, options ...client.Option) error {
			_, err := c.Put(ctx, key, []byte("v"), options...)
			return err
		},
		"batch": func(key string, options ...client.Option) error {
			_, err := c.Batch(ctx, []client.Op{client.PutOp(key, []byte("v"), options...)})
			return err
		},
		"transaction": func(key string, options ...client.Option) error {
			_, err := c.Txn().Then(client.PutOp(key, []byte("v"), options...)).Do(ctx)
			return err
		},
	} {
		key := rand.Text()
		for i, step := range []struct {
			options []client.Option
			expires bool
		}{
			{[]client.Option{client.KeepTTL()}, false}, // the key is absent
			{[]client.Option{client.TTL(time.Hour)}, true},
			{[]client.Option{client.KeepTTL()}, true},
			{nil, false},
		} {
			if err := put(key, step.options...); err != nil {
				t.Fatalf("%s, step %d: %v", name, i, err)
			}
			if v, err := c.Get(ctx, key); err != nil || (v.ExpiresIn > 0) != step.expires {
				t.Errorf("%s, step %d: got %+v, %v, want a value that expires: %v", name, i, v, err, step.expires)
			}
		}

		if err := put(key, client.KeepTTL(), client.TTL(time.Hour)); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("%s with both options: got %v, want ErrInvalid", name, err)
		}
	}
}
