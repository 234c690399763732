package gateway

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// If the primary has no room for a write, the client gets the error at once. But if an earlier
// attempt may be in a log, only the replica can say so.
func TestPrimaryBackpressure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			outcome replica.Outcome
			status  int
			code    string
		}{{replica.Overloaded, 429, "overloaded"}, {replica.DiskFull, 507, "disk-full"}} {
			f := newFakeBackend("n4")
			f.setMap(newFakeMap(2, 2, "n2"))
			attempts := 0
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				attempts++
				done(replica.Response{Outcome: c.outcome, Partition: op.Partition, Epoch: op.Epoch}, routing.Replied)
			}
			n := serve(t, f, Limits{})

			r := n.do("PUT", "/v1/kv/a", "v").want(t, c.status, c.code)
			if r.Header.Get("Retry-After") == "" || attempts != 1 {
				t.Errorf("%d: Retry-After %q after %d attempts, want a Retry-After after 1", c.status, r.Header.Get("Retry-After"), attempts)
			}

			// The first attempt gets no response, so a later rejection no longer proves that nothing was written.
			first := true
			f.mu.Lock()
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				if first {
					first = false
					done(replica.Response{}, routing.MaybeSent)
					return
				}
				if op.Attempt < 2 {
					t.Errorf("got attempt %d after one without a response, want its number", op.Attempt)
				}
				done(replica.Response{Outcome: c.outcome, Partition: op.Partition}, routing.Replied) // this response does not come from the replica
			}
			f.mu.Unlock()
			n.do("PUT", "/v1/kv/a?timeout=50ms", "v").want(t, 504, "outcome-unknown")
		}
	})
}
