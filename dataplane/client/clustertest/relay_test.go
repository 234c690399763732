package clustertest

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestClientWorksThroughCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := startWithCoordinator(t)
		c := delayedClient(t, g.Leader().HTTPAddr(), nil)
		if _, err := c.Get(t.Context(), "a/\xff"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("got %v, want %v", err, client.ErrNotFound)
		}

		for event, err := range c.Watch(t.Context(), "a/", client.WithInitial()) {
			if err == nil && event.Kind == client.EventSynced {
				_, err = c.Put(t.Context(), "a/\xff", []byte("not decoded"), client.ContentEncoding("gzip"))
			}
			if err != nil {
				t.Fatal(err)
			}
			if event.Kind == client.EventPut {
				break
			}
		}

		if got, err := c.Get(t.Context(), "a/\xff"); err != nil || string(got.Data) != "not decoded" {
			t.Errorf("got %v, %v, want the value", got, err)
		}
	})
}

func TestCommandAtNodeWithoutCoordinators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, node := startWithCoordinator(t)
		if got, text := send(t, "POST", node, "/v1/nodes/n9/drain", "", "Holdfast-Operation-Id", "op"); got.StatusCode != 409 ||
			got.Header.Get("Holdfast-Operation-Id") != "op" {
			t.Errorf("got %d %v %s, want the coordinator's rejection", got.StatusCode, got.Header, text)
		}
		g.Stop(g.Leader().ID())
		if got, text := send(t, "POST", node, "/v1/nodes/n1/drain", ""); got.StatusCode != 503 || !strings.Contains(text, "Nothing was applied") {
			t.Errorf("got %d %s, want 503", got.StatusCode, text)
		}
	})
}

func TestServersOfOtherApplicationsGetNoRelayedRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Application = "shop"
		g.Start()
		waittest.Eventually(t, "the cluster", func() bool { return g.Leader().Map().ClusterID != "" })
		if got, text := send(t, "GET", g.Leader().HTTPAddr(), "/v1/kv/a", ""); got.StatusCode != 404 || !strings.Contains(text, "only data nodes") {
			t.Errorf("got %d %s, want 404 with the reason", got.StatusCode, text)
		}
	})
}
