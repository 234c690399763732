package dataplane

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// A load balancer needs time to notice that a node leaves, even if the handover takes none.
func TestLeavingNodeServesWhileItIsNotReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 2)
		c.putAll(0, 2, "n1")
		n := c.node("n1")
		go n.Leave(t.Context())
		c.removeFromInSync("n1")
		<-time.After(leaveLinger * 4 / 5)
		if status, body := c.request(n, http.MethodGet, "/readyz", nil); status != http.StatusServiceUnavailable {
			t.Errorf("/readyz: got %d %s, want 503", status, body)
		}
		c.checkAll(0, 2, "n1")
		n.Leave(t.Context())
	})
}
