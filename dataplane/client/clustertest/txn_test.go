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
	if err != nil || !created.Succeeded {
		t.Fatalf("create: got %+v, %v, want a success", created, err)
	}
	if created.Results[0].Existed {
		t.Error("create: got Existed true for the put, want false")
	}
	if sum := created.Results[1].Sum; sum != math.MinInt64 {
		t.Errorf("create: got sum %d, want %d", sum, int64(math.MinInt64))
	}
	if created.Info.Partition == "" || created.Info.Route == "" {
		t.Errorf("create: got partition %q and route %q, want both", created.Info.Partition, created.Info.Route)
	}

	etag := created.Results[0].ETag
	read, err := c.Txn().If(client.ETag(name, etag), client.Exists(count), client.Equals(name, []byte("a"))).
		Then(client.GetOp(name), client.GetOp(tag+"none")).Else(client.DeleteOp(name)).Do(ctx)
	if err != nil || !read.Succeeded {
		t.Fatalf("got %+v, %v, want all checks to hold", read, err)
	}

	v := read.Results[0].Value
	if string(v.Data) != "a" {
		t.Errorf("read: got data %q, want %q", v.Data, "a")
	}
	if v.ETag != etag {
		t.Errorf("read: got ETag %s, want %s", v.ETag, etag)
	}
	if v.ContentType != "text/x" {
		t.Errorf("read: got content type %q, want text/x", v.ContentType)
	}
	if v.ExpiresIn <= 0 {
		t.Errorf("read: got ExpiresIn %v, want more than 0", v.ExpiresIn)
	}
	if r := read.Results[1]; r.Value != nil || r.Existed {
		t.Errorf("read of a missing key: got value %+v and Existed %t, want neither", r.Value, r.Existed)
	}

	failed, err := c.Txn().If(client.Exists(name), client.Equals(name, nil)).Then(client.DeleteOp(name)).Else(client.GetOp(count)).ReturnCurrent().Do(ctx)
	if err != nil || failed.Succeeded {
		t.Fatalf("got %+v, %v, want a failed check", failed, err)
	}
	if failed.FailedCheck != 1 {
		t.Errorf("got failed check %d, want 1", failed.FailedCheck)
	}
	if string(failed.Current.Data) != "a" {
		t.Errorf("got current value %q, want %q", failed.Current.Data, "a")
	}
	if got, want := string(failed.Results[0].Value.Data), "-9223372036854775808"; got != want {
		t.Errorf("got count %s from the else branch, want %s", got, want)
	}

	var e *client.Error
	for want, txn := range map[string]*client.Txn{
		"not-an-integer":        c.Txn().Then(client.DeleteOp(count), client.IncrementOp(name, 1)),
		"integer-overflow":      c.Txn().Then(client.IncrementOp(count, -1)),
		"get-in-writing-branch": c.Txn().Then(client.DeleteOp(count), client.GetOp(name)),
		"bad-operation":         c.Txn().Then(client.DeleteOp(count, client.IfExists())),
	} {
		result, err := txn.Do(ctx)
		if result != nil {
			t.Errorf("%s: got result %+v, want none", want, result)
		}
		if !errors.As(err, &e) || e.Code != want {
			t.Errorf("got %v, want code %s", err, want)
		}
		if !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("%s: got %v, want %v", want, err, client.ErrNotApplied)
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
	if err != nil || !created.Succeeded {
		t.Fatalf("got %+v, %v, want a success", created, err)
	}
	if a, b := created.Results[0].ETag, created.Results[1].ETag; a != "" || b != "" {
		t.Fatalf("got ETags %q and %q, want none", a, b)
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
