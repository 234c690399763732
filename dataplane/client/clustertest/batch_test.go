package clustertest

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestBatch(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{})
	ctx := t.Context()
	prefix := rand.Text() + "/" // other keys in each run
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}

	old, err := c.Put(ctx, prefix+"old", []byte("old"))
	if err != nil {
		t.Fatal(err)
	}

	results, err := c.Batch(ctx, []client.Op{
		client.PutOp(prefix+"a", all, client.TTL(time.Hour), client.ContentType("text/x"), client.IfAbsent()),
		client.PutOp(prefix+string(all), nil),
		client.PutOp(prefix+"old", []byte("new"), client.IfAbsent()),
		client.TouchOp(prefix+"none", 0),
		client.DeleteOp(prefix + "none2"),
		client.GetOp(prefix + "none3"),
	})
	var failed *client.BatchError
	if !errors.As(err, &failed) || !slices.Equal(failed.Failed, []int{2, 3}) || failed.Operations != 6 {
		t.Fatalf("got error %v, want one for operations 2 and 3", err)
	}

	if !errors.Is(err, client.ErrPreconditionFailed) || !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrOutcomeUnknown) {
		t.Errorf("got error %v, want it to wrap those of both operations", err)
	}
	var first *client.Error
	if r := results[2]; !errors.As(r.Err, &first) || first.Key != prefix+"old" || first.ETag != old.ETag || first.Status != 412 {
		t.Errorf("put with a failed condition: got %+v, want an error with the ETag %s", r, old.ETag)
	}

	if r := results[0]; r.Err != nil || r.Existed || r.ETag == "" {
		t.Errorf("put: got %+v, want a created value", r)
	}
	if !errors.Is(results[5].Err, client.ErrNotFound) || results[4].Err != nil {
		t.Errorf("got results %+v, want not found for the get and success for the delete", results[4:])
	}

	read, err := c.Batch(ctx, []client.Op{
		client.GetOp(prefix + "a"),
		client.GetOp(prefix + string(all)),
		client.GetOp(prefix+"old", client.IfNoneMatch(old.ETag)),
	})
	if err != nil {
		t.Fatal(err)
	}

	if v := read[0].Value; string(v.Data) != string(all) || v.ContentType != "text/x" ||
		v.ExpiresIn <= 0 || v.ExpiresIn > time.Hour || v.ETag != results[0].ETag {
		t.Errorf("got value %+v, want the written one", v)
	}
	if v := read[1].Value; v == nil || len(v.Data) != 0 || v.ContentType != "application/octet-stream" {
		t.Errorf("got value %+v, want an empty one", v)
	}
	if !errors.Is(read[2].Err, client.ErrNotModified) || read[2].Value != nil {
		t.Errorf("got %+v for an unchanged value, want %v", read[2], client.ErrNotModified)
	}
}

func TestInvalidBatchIsRejected(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{})
	for want, operations := range map[string][]client.Op{
		"duplicate-key": {client.PutOp("batch/x", nil), client.DeleteOp("batch/x")},
		"bad-operation": {client.PutOp("batch/x", nil), client.PutOp("", nil)},
		"bad-body":      {client.PutOp("batch/x", nil), client.PutOp("batch/y", nil, client.IdempotencyKey("a batch has none"))},
	} {
		var e *client.Error
		if results, err := c.Batch(t.Context(), operations); results != nil || !errors.As(err, &e) || e.Code != want || !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("got results %v and error %v, want %s", results, err, want)
		}
	}

	if _, err := c.Get(t.Context(), "batch/x"); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("get: got %v, want that nothing was applied", err)
	}

	if results, err := c.Batch(t.Context(), nil); len(results) != 0 || err != nil {
		t.Errorf("without operations: got %v, %v, want nothing", results, err)
	}
}
