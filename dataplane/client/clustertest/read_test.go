package clustertest

import (
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestConditionalRead(t *testing.T) {
	t.Parallel()
	c := newRealClient(t, client.Config{})
	put, err := c.Put(t.Context(), "conditional", []byte("v"))
	if err != nil {
		t.Fatal(err)
	}

	v, err := c.Get(t.Context(), "conditional", client.IfNoneMatch(`"0badcafe-1"`, put.ETag))
	if !errors.Is(err, client.ErrNotModified) {
		t.Errorf("unchanged value: got %v, want %v", err, client.ErrNotModified)
	}
	if v != nil {
		t.Errorf("unchanged value: got %+v, want no value", v)
	}
	if e, ok := errors.AsType[*client.Error](err); !ok {
		t.Errorf("unchanged value: got %v, want a *client.Error", err)
	} else if e.Info.Node != "n1" {
		t.Errorf("unchanged value: got node %q, want n1", e.Info.Node)
	}

	if _, err := c.Get(t.Context(), "conditional", client.IfMatch(`"0badcafe-1"`)); !errors.Is(err, client.ErrPreconditionFailed) {
		t.Errorf("another ETag: got %v, want %v", err, client.ErrPreconditionFailed)
	}
	if _, err := c.Put(t.Context(), "conditional", []byte("w"), client.IfNoneMatch(put.ETag)); !errors.Is(err, client.ErrPreconditionFailed) {
		t.Errorf("put: got %v, want %v", err, client.ErrPreconditionFailed)
	}

	if v, err := c.Get(t.Context(), "conditional", client.IfNoneMatch(`"0badcafe-1"`)); err != nil || string(v.Data) != "v" {
		t.Errorf("another ETag with IfNoneMatch: got %+v, %v, want the value", v, err)
	}
}
