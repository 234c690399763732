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
	if e := (*client.Error)(nil); !errors.Is(err, client.ErrNotModified) || v != nil || !errors.As(err, &e) || e.Info.Node != "n1" {
		t.Errorf("unchanged value: got %+v, %v, want %v", v, err, client.ErrNotModified)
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
