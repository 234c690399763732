package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// describe returns the nodes as text, with their role and whether they are live.
func describe(c *cluster.Client) string {
	var out []string
	for _, n := range c.Nodes() {
		out = append(out, fmt.Sprintf("%s:%s:%t", n.ID, n.Metadata["role"], n.Live))
	}
	return strings.Join(out, " ")
}

func waitNodes(t *testing.T, c *cluster.Client, want string) {
	t.Helper()
	coordinatortest.Eventually(t, "the nodes "+want, func() bool { return describe(c) == want })
}

func setRole(t *testing.T, c *cluster.Client, role string) error {
	ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
	defer cancel()
	return c.SetMetadata(ctx, map[string]string{"role": role})
}

func TestNodesAndMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		one := config(g, 1)
		two := config(g, 2)
		one.Metadata = map[string]string{"role": "a"}
		n1 := join(t, one)
		n2 := join(t, two)
		n3 := join(t, config(g, 3))
		waitPlaced(t, n1, n2, n3)
		waitNodes(t, n2, "n1:a:true n2::true n3::true")
		if a, b := n2.Nodes(), n2.Nodes(); &a[0] != &b[0] {
			t.Error("two calls of Nodes returned different lists, want the same")
		}

		before := n2.Map().Partitions[0].Epoch
		if err := setRole(t, n2, "b"); err != nil {
			t.Fatal(err)
		}
		if self, _ := n2.Self(); self.Metadata["role"] != "b" {
			t.Errorf("SetMetadata returned before the map showed the change: got %+v", self)
		}
		waitNodes(t, n1, "n1:a:true n2:b:true n3::true")
		if after := n2.Map().Partitions[0].Epoch; after != before {
			t.Errorf("the metadata changed the epoch from %d to %d", before, after)
		}

		// The next leader has the metadata, and accepts more.
		g.Stop(g.Leader().ID())
		if err := setRole(t, n2, "c"); err != nil {
			t.Fatal(err)
		}
		waitNodes(t, n3, "n1:a:true n2:c:true n3::true")

		// A restarted node has the metadata of its new configuration.
		_ = n2.Close(t.Context())
		waitNodes(t, n1, "n1:a:true n2:c:false n3::true")
		two.Protocol.AcceptedIncarnation = two.Protocol.Incarnation
		two.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 2}
		two.Metadata = map[string]string{"role": "d"}
		n2 = join(t, two)
		if err := setRole(t, n2, "e"); err != nil {
			t.Fatal(err)
		}
		waitNodes(t, n1, "n1:a:true n2:e:true n3::true")
	})
}

// While the map is frozen, SetMetadata waits. The recovered map has the metadata that the nodes
// have by then.
func TestSetMetadataWhileMapIsFrozen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
		g.Start()
		n1 := join(t, config(g, 1))
		waitPlaced(t, n1)

		restore := backupCoordinators(t, g)
		g.Leader()
		if err := setRole(t, n1, "after the backup"); err != nil {
			t.Fatal(err)
		}
		restore()
		coordinatortest.Eventually(t, "the report of n1", func() bool {
			r, _ := recoverMap(t, g, "{}")
			return r.Frozen && len(r.Reported) == 1
		})

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := n1.SetMetadata(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v while the map is frozen, want a timeout", err)
		}

		result := make(chan error, 1)
		go func() { result <- setRole(t, n1, "while frozen") }()
		if done, status := recoverMap(t, g, `{"confirm": true}`); status != http.StatusOK {
			t.Fatalf("recovery: got %d, %+v, want 200", status, done)
		}
		if err := <-result; err != nil {
			t.Fatal(err)
		}
		waitNodes(t, n1, "n1:while frozen:true")
	})
}

func TestInvalidMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Start()
		large := map[string]string{"k": strings.Repeat("v", partition.MaxMetadataSize)}

		c := config(g, 1)
		c.Metadata = large
		if _, err := cluster.Join(t.Context(), c); err == nil || !strings.Contains(err.Error(), "want at most 4096") {
			t.Errorf("Join: got %v, want an error with the limit", err)
		}

		n1 := join(t, config(g, 1))
		if err := n1.SetMetadata(t.Context(), large); err == nil || !strings.Contains(err.Error(), "want at most 4096") {
			t.Errorf("SetMetadata: got %v, want an error with the limit", err)
		}

		f, err := cluster.Follow(t.Context(), cluster.FollowConfig{Coordinators: g.PeerAddrs(), Network: g.Host("follower")})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close(context.Background())
		if err := f.SetMetadata(t.Context(), nil); err == nil {
			t.Error("a follower set metadata, want an error")
		}

		_ = n1.Close(t.Context())
		if err := n1.SetMetadata(t.Context(), nil); err == nil {
			t.Error("a closed client set metadata, want an error")
		}
	})
}
