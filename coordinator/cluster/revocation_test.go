package cluster_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

func TestServersRejectRevokedCertificates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		authority, err := ca.New("shop", time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		issue := func(role certs.Role, name string) *certs.Store {
			dir := t.TempDir()
			if _, err := authority.Write(dir, certs.Identity{Cluster: "shop", Role: role, Name: name}, nil, time.Hour, false); err != nil {
				t.Fatal(err)
			}
			store, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: role, Name: name})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(store.Close)
			return store
		}

		g := coordinatortest.New(t, 1)
		g.Application = "shop"
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 1}
		g.Configure = func(c *coordinator.Config) { c.Certificates = issue(certs.Coordinator, "c1") }
		g.Start()
		startServer := func(id cluster.NodeID, storage *testStorage) *cluster.Client {
			config := g.ClusterConfig(id)
			config.Storage = storage
			config.PeerAddr = coordinatortest.PeerAddr(string(id))
			config.Certificates = issue(certs.Node, string(id))
			return join(t, config)
		}
		storage := newTestStorage()
		server := startServer("n1", storage)
		coordinatortest.WaitPlaced(t, server)
		stopped := startServer("n2", newTestStorage())
		stopped.Close(context.Background())

		// The holder of n3's key connects to the peer port of n1.
		link := g.Host("n3").Dial(coordinatortest.PeerAddr("n1"), transport.Options{
			Certificates: issue(certs.Node, "n3"),
			Handshake:    func() []byte { return []byte(cluster.KVProtocol) },
			Verify:       func([]byte, *certs.Peer) (any, error) { return nil, nil },
		})
		defer link.Close()
		coordinatortest.Eventually(t, "n3 to connect", link.Connected)

		var result adminjson.RBACPolicyResult
		coordinatortest.Eventually(t, "the revocation to succeed", func() bool {
			ctx := httpaccess.WithIdentity(t.Context(), access.Identity{Name: "client/admin"})
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/certificates/revoke", strings.NewReader(`{"subject":"node/n3"}`))
			r.Header.Set("Content-Type", "application/json")
			response := httptest.NewRecorder()
			g.Leader().Handler().ServeHTTP(response, r)
			return response.Code == http.StatusOK && json.Unmarshal(response.Body.Bytes(), &result) == nil
		})
		if want := []string{"n2"}; !slices.Equal(result.MissingNodes, want) {
			t.Errorf("got the servers %v without the revocation, want %v", result.MissingNodes, want)
		}

		wantRejected := func(when string) {
			t.Helper()
			time.Sleep(5 * time.Second) //nolint:forbidigo // virtual time
			if link.Connected() || link.Err() == nil || !strings.Contains(link.Err().Error(), "certificate") {
				t.Errorf("%s: got a link with the error %v, want its certificate rejected", when, link.Err())
			}
		}
		wantRejected("after the revocation")

		server.Close(context.Background())
		startServer("n1", storage)
		wantRejected("after a restart")
	})
}
