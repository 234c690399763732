package clustertest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

var (
	replacedNodes = []partition.NodeID{"n1", "n2", "n3", "n4"}
	presentNodes  = []partition.NodeID{"n5", "n6", "n7"}
)

// commandTimeout does not end together with a pause between the coordinator's attempts. In virtual time, a last attempt
// could otherwise begin without any time left, and hide the error of the others.
const commandTimeout = 10*time.Second + 7*time.Millisecond

// agedCluster has three nodes, and four earlier ones that the coordinator has replaced by itself. All seven have stored
// the token stolen.
type agedCluster struct {
	t      *testing.T
	group  *coordinatortest.Group
	admin  *admin.Client
	stolen string
	dir    string
	began  time.Time

	starts sync.WaitGroup
	mu     sync.Mutex
	nodes  map[partition.NodeID]*dataplane.DataNode
}

func startAgedCluster(t *testing.T) *agedCluster {
	t.Helper()
	c := &agedCluster{t: t, group: coordinatortest.New(t, 1), dir: t.TempDir(), began: time.Now()}
	c.nodes = map[partition.NodeID]*dataplane.DataNode{}
	c.group.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 3}
	c.startCoordinator("")
	t.Cleanup(func() {
		c.starts.Wait()
		c.stop(slices.Concat(replacedNodes, presentNodes)...)
	})

	var err error
	c.admin, err = admin.New(admin.Config{Servers: []string{"127.0.0.1:1"}, SkipDiscovery: true, Transport: c, Timeout: commandTimeout})
	must(t, err)
	t.Cleanup(c.admin.Close)

	all := slices.Concat(replacedNodes, presentNodes)
	c.start(all[:3]...)
	c.waitForReplicasAt(all[:3])
	token, err := c.admin.CreateToken(t.Context(), "admin", 0)
	must(t, err)
	c.stolen = token.Text

	for i, id := range replacedNodes {
		c.stop(id)
		c.start(all[i+3])
		c.waitForReplicasAt(all[i+1 : i+4])
	}
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// RoundTrip passes a request to the coordinator, as if it came with the admin's certificate.
func (c *agedCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.WithContext(httpaccess.WithIdentity(r.Context(), access.Identity{Name: "client/admin"}))
	if r.Body == nil {
		r.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	c.group.Coordinator("c1").Handler().ServeHTTP(w, r)
	response := w.Result()
	response.Request = r
	response.ContentLength = int64(w.Body.Len())
	return response, nil
}

func (c *agedCluster) get(path string) string {
	response, _ := c.RoundTrip(httptest.NewRequest(http.MethodGet, path, http.NoBody))
	defer response.Body.Close()
	var text strings.Builder
	_ = response.Write(&text)
	return text.String()
}

func (c *agedCluster) startCoordinator(clusterID string) {
	c.group.Configure = func(config *coordinator.Config) {
		config.ClusterID = clusterID
		config.Authorization.Enabled = true
		config.Timings.ReplaceAfter = 5 * time.Second
	}
	c.group.Start()
	c.group.Leader()
}

func (c *agedCluster) recreateCoordinator() {
	clusterID := c.group.Leader().Map().ClusterID
	c.group.Stop("c1")
	c.group.RemoveDataDir("c1")
	c.group.PermitBootstrap("c1")
	c.startCoordinator(clusterID)
}

// start starts nodes. It does not wait, because a start ends only when the coordinator accepts the node.
func (c *agedCluster) start(ids ...partition.NodeID) {
	for _, id := range ids {
		c.startUntil(c.t.Context(), id)
	}
}

func (c *agedCluster) startUntil(ctx context.Context, id partition.NodeID) {
	c.starts.Go(func() {
		n, err := dataplane.Start(ctx, dataplane.Config{
			NodeID: id, DataDir: filepath.Join(c.dir, string(id)), HTTPAddr: "127.0.0.1:0", PeerAddr: string(id) + ":7071",
			Coordinators: c.group.PeerAddrs(), Network: c.group.Host(string(id)),
			ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP,
			Clock:         func() replica.Time { return replica.Time(time.Hour + time.Since(c.began)) },
			Authorization: httpaccess.Settings{Enabled: true},
			AddressSpace:  4 << 30, WALRetention: 1 << 20, ScrubRate: -1, Logger: coordinatortest.Logger(c.t),
		})
		if err != nil {
			if ctx.Err() == nil {
				c.t.Errorf("start %s: %v", id, err)
			}
			return
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.nodes[id] = n
	})
}

func (c *agedCluster) node(id partition.NodeID) *dataplane.DataNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

func (c *agedCluster) stop(ids ...partition.NodeID) {
	for _, id := range ids {
		if n := c.node(id); n != nil {
			_ = n.Close()
		}
		c.mu.Lock()
		delete(c.nodes, id)
		c.mu.Unlock()
	}
}

// waitForReplicasAt waits until exactly these three nodes have all replicas.
func (c *agedCluster) waitForReplicasAt(ids []partition.NodeID) {
	c.t.Helper()
	waittest.Within(c.t, 5*time.Minute, fmt.Sprint("all replicas at ", ids), func() bool {
		m := c.group.Leader().Map()
		return m.Placed() && !slices.ContainsFunc(m.Partitions, func(p partition.Configuration) bool {
			return !slices.Equal(partition.NodeIDs(p.Replicas), ids) || len(p.Learners) > 0
		})
	})
	c.starts.Wait()
}

func (c *agedCluster) revokeStolen() {
	c.t.Helper()
	_, err := c.admin.RevokeToken(c.t.Context(), c.stolen)
	must(c.t, err)
}

// waitRevokedAt waits until nodes reject the stolen token, and checks that they continue to do so.
func (c *agedCluster) waitRevokedAt(ids ...partition.NodeID) {
	c.t.Helper()
	rejectAll := func() bool {
		return !slices.ContainsFunc(ids, func(id partition.NodeID) bool { return !c.rejectsStolen(id) })
	}
	waittest.Within(c.t, time.Minute, "the nodes to reject the revoked token", rejectAll)
	<-time.After(10 * time.Second)
	if !rejectAll() {
		c.t.Error("the revoked token has returned")
	}
}

func (c *agedCluster) rejectsStolen(id partition.NodeID) bool {
	return c.node(id) != nil && c.statusOf(id, http.MethodGet, "/v1/cluster") == http.StatusUnauthorized
}

// statusOf sends a request with the stolen token to a node, and returns the status of the response.
func (c *agedCluster) statusOf(id partition.NodeID, method, path string) int {
	r, _ := http.NewRequestWithContext(c.t.Context(), method, "http://"+c.node(id).HTTPAddr()+path, http.NoBody)
	r.Header.Set("Authorization", "Bearer "+c.stolen)
	response, err := memnet.NewHTTPClient().Do(r)
	must(c.t, err)
	defer response.Body.Close()
	return response.StatusCode
}

// wantBlocked checks that the RBAC policy cannot be changed, and that the status says so.
func (c *agedCluster) wantBlocked(reason string) {
	c.t.Helper()
	_, err := c.admin.SetUser(c.t.Context(), "other", "viewer")
	if !errors.Is(err, admin.ErrUnavailable) || !strings.Contains(err.Error(), reason) {
		c.t.Errorf("a change of the policy: got %v, want that it is unavailable because %q", err, reason)
	}
	if status := c.get("/v1/status?fresh=true"); !strings.Contains(status, "rbac-policy-blocked") {
		c.t.Errorf("got the status %s, want a warning that changes are blocked", status)
	}
}

// Nodes that the cluster has replaced stay in its map, but count in no majority, alert or list of servers to call.
func TestReplacedNodesDoNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startAgedCluster(t)
		c.revokeStolen()
		c.waitRevokedAt(presentNodes...)

		if status := c.get("/v1/status?fresh=true"); strings.Contains(status, "rbac-policy-blocked") {
			t.Errorf("got the status %s, want no warning about the policy", status)
		}
		metrics := c.get("/metrics")
		if strings.Contains(metrics, `fault="suspected"`) || !strings.Contains(metrics, `suspected_nodes{coordinator="c1"} 0`) {
			t.Error("the metrics count replaced nodes as suspected, so their alerts never end")
		}
		if servers, err := c.admin.AllNodes(t.Context()); err != nil || len(servers) != len(presentNodes) {
			t.Errorf("AllNodes: got %d servers and %v, want %d", len(servers), err, len(presentNodes))
		}

		// A replaced node that returns is called again, and receives the revocation.
		c.start("n1")
		c.starts.Wait()
		c.stop("n5")
		c.waitForReplicasAt([]partition.NodeID{"n1", "n6", "n7"})
		c.waitRevokedAt("n1")
	})
}

// A replaced node that reaches its peers again, but no coordinator, must learn from them that it is no longer a
// primary. It is ready, so it would otherwise fail a share of its clients' requests for as long as that lasts.
func TestReplacedNodeServesWithoutCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startAgedCluster(t)
		peers := []string{"n1", "n6", "n7"}
		for _, other := range append(peers, "c1") {
			c.group.Network.CutBoth("n5", other)
		}

		// n1 returns after the cut, so that n1 and n5 each have a map in which the other one is replaced.
		c.start("n1")
		c.waitForReplicasAt([]partition.NodeID{"n1", "n6", "n7"})
		<-time.After(time.Minute) // the connections time out

		for _, other := range peers {
			c.group.Network.Heal("n5", other)
			c.group.Network.Heal(other, "n5")
		}
		<-time.After(10 * time.Second)
		for i := range 16 {
			if got := c.statusOf("n5", http.MethodPut, fmt.Sprint("/v1/kv/", i)); got != http.StatusCreated {
				t.Errorf("write %d: got status %d, want 201", i, got)
			}
		}
	})
}

// Absent nodes count for as long as they have replicas, even if they are being drained.
func TestAbsentDrainingNodesBlockRBACPolicy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startAgedCluster(t)
		_, err := c.admin.ChangeRebalancing(t.Context(), partition.RebalanceChange{Paused: new(true)})
		must(t, err)
		c.start("n1", "n2")
		c.starts.Wait()

		for _, id := range presentNodes[:2] {
			_, err := c.admin.Drain(t.Context(), id)
			must(t, err)
		}
		c.stop(presentNodes[:2]...)
		c.wantBlocked("only 1 of 3 nodes")
	})
}

// A coordinator's disk is rolled back to before a revocation, and only replaced nodes are up, which have never heard of
// it. If they allowed a change, the coordinator's policy could overtake the one with the revocation.
func TestReplacedNodesDoNotVouchForRestoredCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startAgedCluster(t)
		backup := t.TempDir()
		c.group.Stop("c1")
		must(t, os.CopyFS(backup, os.DirFS(c.group.DataDir("c1"))))
		c.startCoordinator("")
		c.revokeStolen()

		c.group.Stop("c1")
		c.stop(presentNodes...)
		c.group.RemoveDataDir("c1")
		must(t, os.CopyFS(c.group.DataDir("c1"), os.DirFS(backup)))
		c.startCoordinator("")
		c.start(replacedNodes...)
		c.starts.Wait()
		c.wantBlocked("only 0 of 3 nodes")

		c.start(presentNodes...)
		c.waitRevokedAt(slices.Concat(replacedNodes, presentNodes)...)
	})
}

// Replaced nodes come back with an older policy while the map is recovered.
func TestReplacedNodesBringNoRevokedTokenBack(t *testing.T) {
	t.Parallel()
	for name, returning := range map[string][]partition.NodeID{
		"fewer than the present nodes": replacedNodes[:2],
		"as many":                      replacedNodes[:3],
		"more":                         replacedNodes,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := startAgedCluster(t)
				c.revokeStolen()

				// The replaced nodes report first.
				for _, id := range presentNodes {
					c.group.CutOff(string(id), coordinatortest.Both)
				}
				c.recreateCoordinator()
				starting, stopReturning := context.WithCancel(t.Context())
				defer stopReturning()
				for _, id := range returning {
					c.startUntil(starting, id)
				}
				<-time.After(15 * time.Second)
				if _, err := c.admin.RecoverMap(t.Context(), nil, 0); err == nil {
					t.Fatal("the map was recovered from the replaced nodes alone")
				}

				c.group.Heal()
				<-time.After(15 * time.Second)
				_, err := c.admin.RecoverMap(t.Context(), nil, 0)
				if len(returning) <= len(presentNodes) {
					must(t, err)
					c.waitRevokedAt(slices.Concat(returning, presentNodes)...)
					return
				}

				// The majority has the older policy, so the operator must decide.
				if err == nil || !strings.Contains(err.Error(), "replaced") {
					t.Fatalf("got %v, want a refusal with advice about replaced nodes", err)
				}
				stopReturning()
				c.starts.Wait()
				_, err = c.admin.RecoverMap(t.Context(), returning, 0)
				must(t, err)
				c.waitRevokedAt(presentNodes...)
			})
		})
	}
}

// A recovery raises the map's version as far as a month of changes does. If all nodes then restart, the next recovery
// knows only the versions that they have stored.
func TestRecoveryFromRestartedNodesRaisesVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startAgedCluster(t)
		recoverMap := func() {
			<-time.After(15 * time.Second)
			_, err := c.admin.RecoverMap(t.Context(), nil, 0)
			must(t, err)
			c.waitForReplicasAt(presentNodes)
		}

		c.recreateCoordinator()
		recoverMap()
		for i := range 100 {
			_, err := c.admin.ChangeRebalancing(t.Context(), partition.RebalanceChange{Paused: new(i%2 == 0)})
			must(t, err)
		}
		lost := c.group.Leader().Map().Version

		c.stop(presentNodes...)
		c.recreateCoordinator()
		c.start(presentNodes...)
		recoverMap()
		if got := c.group.Leader().Map().Version; got <= lost {
			t.Errorf("got map version %d, want more than the lost %d", got, lost)
		}
	})
}
