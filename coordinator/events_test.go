package coordinator_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// eventsAt returns a coordinator's events for a query.
func eventsAt(t *testing.T, c *coordinator.Coordinator, query string) []mapjson.Event {
	t.Helper()
	var got mapjson.Events
	if status := requestAsAdmin(t, c, http.MethodGet, "/v1/events?"+query, "", &got); status != http.StatusOK {
		t.Fatalf("events with %q: got status %d", query, status)
	}
	return got.Events
}

// waitEvent returns the newest event of a query whose text contains a part.
func waitEvent(t *testing.T, c *coordinator.Coordinator, query, part string) (found mapjson.Event) {
	t.Helper()
	coordinatortest.Eventually(t, fmt.Sprintf("an event with %s and %q", query, part), func() bool {
		events := eventsAt(t, c, query)
		i := slices.IndexFunc(events, func(e mapjson.Event) bool { return strings.Contains(e.Text, part) })
		if i >= 0 {
			found = events[i]
		}
		return i >= 0
	})
	return found
}

func countCode(events []mapjson.Event, code string) int {
	return len(slices.DeleteFunc(events, func(e mapjson.Event) bool { return e.Code != code }))
}

// pass advances synctest's fake clock.
func pass(d time.Duration) { <-time.After(d) }

// All coordinators have the same events, also after they have read their logs and snapshots again.
func TestEventsOfFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupWithNodes(t, 3)
		leader := g.Leader()
		primaries := leader.Map().PrimaryCounts()["n2"]

		g.Pause("n2")
		failover := waitEvent(t, leader, "kind=failover&node=n2", "a new primary")
		if took := time.Duration(failover.Took); took < time.Second || took > 2*time.Second {
			t.Errorf("the failover took %v, want 1 to 2 s", took)
		}
		if got := len(failover.Partitions); got != primaries {
			t.Errorf("got %d partitions in the failover, want %d", got, primaries)
		}
		if age := time.Since(failover.Time); age > time.Second {
			t.Errorf("the failover was %v ago, want at most 1 s", age)
		}
		if e := waitEvent(t, leader, "kind=node&node=n2", "Suspected: no heartbeat"); e.Code != "node-down" || e.ID > failover.ID {
			t.Errorf("got %+v, want the code node-down, before the failover", e)
		}

		pass(3 * time.Second)
		g.Heal()
		if e := waitEvent(t, leader, "node=n2", "Back"); time.Duration(e.Took) < 2*time.Second || time.Duration(e.Took) > 5*time.Second {
			t.Errorf("got %+v, want about 3 s", e)
		}

		before := eventsAt(t, leader, "node=n2")
		g.Stop(g.IDs...)
		g.Start()
		for _, id := range g.IDs {
			coordinatortest.Eventually(t, id+" to have the same events", func() bool {
				return reflect.DeepEqual(eventsAt(t, g.Coordinator(id), "node=n2"), before)
			})
		}
	})
}

func TestIdleClusterWritesNoEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		c := nodeConfig(g, 1, numbered(1), partition.Incarnation{})
		c.Report = func() cluster.Report { return cluster.Report{Load: liveness.Load{DiskFull: true}} }
		mustJoin(t, c)

		commits := func() string {
			var metrics string
			request(t, leader, http.MethodGet, "/metrics", "", &metrics)
			lines := slices.DeleteFunc(strings.Split(metrics, "\n"), func(l string) bool { return !strings.Contains(l, `outcome="applied"`) })
			if len(lines) == 0 {
				t.Fatal("no metric counts the commits")
			}
			return strings.Join(lines, "\n")
		}

		pass(30 * time.Second) // the node's replicas are confirmed meanwhile
		before := commits()
		pass(15 * time.Second)
		if after := commits(); after != before {
			t.Errorf("got %s, want still %s", after, before)
		}
	})
}

// Each fault that a node reports has one event, whichever coordinator leads, and however often the report flaps.
func TestEventsOfReportedFaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		var isFaulty atomic.Bool
		var heartbeats atomic.Int64
		c := nodeConfig(g, 1, numbered(1), partition.Incarnation{})
		c.Report = func() cluster.Report {
			n := heartbeats.Add(1)
			if !isFaulty.Load() || n%4 == 0 {
				return cluster.Report{}
			}
			return cluster.Report{Load: liveness.Load{DiskFull: true}, SlowNodes: []partition.NodeID{"n1"}, Notices: []liveness.Notice{
				{Kind: liveness.ReplicaCorrupt, Partition: 2}, {Kind: liveness.KeyHot, Partition: 1, Value: n},
				{Kind: liveness.CertificateExpiring, Value: 1e9}, {Kind: liveness.TooManyConnections, Value: 10}, {Kind: 200},
			}}
		}

		mustJoin(t, c)
		waitEvent(t, leader, "", "placed")
		version := leader.Map().Version

		isFaulty.Store(true)
		waitEvent(t, leader, "partition=1", "is hot")

		g.Stop(leader.ID())
		leader = g.Leader(leader.ID())
		pass(12 * time.Second)
		isFaulty.Store(false)
		if e := waitEvent(t, leader, "kind=disk", "space again"); time.Duration(e.Took) < 11*time.Second || time.Duration(e.Took) > 14*time.Second {
			t.Errorf("got %+v, want about 12 s", e)
		}

		for _, code := range []string{"disk-full", "slow-node", "corrupt-replica", "hot-key", "certificate-expiring", "too-many-connections"} {
			if n := countCode(eventsAt(t, leader, "node=n1"), code); n != 1 {
				t.Errorf("got %d events with the code %s, want 1", n, code)
			}
		}

		waitEvent(t, leader, "kind=coordinator", "does not reach")
		if n := countCode(eventsAt(t, leader, ""), "no-leader"); n != 0 || leader.Map().Version != version {
			t.Errorf("got %d outages and map version %d, want none and still %d", n, leader.Map().Version, version)
		}
	})
}

// No coordinator has run during the outage, so the nodes report its length.
func TestEventOfOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupWithNodes(t, 3)
		pass(time.Second)
		g.Stop(g.IDs...)
		pass(8 * time.Second)
		g.Start()
		e := waitEvent(t, g.Leader(), "kind=coordinator", "had no leader")
		if e.Code != "no-leader" {
			t.Errorf("got code %q, want no-leader", e.Code)
		}
		if took := time.Duration(e.Took); took < 8*time.Second || took > 12*time.Second {
			t.Errorf("the outage took %v, want 8 to 12 s", took)
		}
	})
}

// The node knows only a coordinator that does not lead.
func TestEventOfWrongSettings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		rejected := func() []mapjson.RejectedProcess {
			var got mapjson.Cluster
			request(t, leader, http.MethodGet, "/v1/cluster", "", &got)
			return got.Rejected
		}

		c := nodeConfig(g, 1, numbered(1), partition.Incarnation{})
		c.Protocol.ClusterID = "another"
		c.Coordinators = []string{coordinatortest.PeerAddr(others(g, leader.ID())[0])}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := cluster.Join(ctx, c); err == nil {
			t.Fatal("a node of another cluster has joined")
		}
		waitEvent(t, leader, "node=n1", "belongs to cluster another")
		pass(5 * time.Second) // the follower may have rejected a second connection, and reports that later

		c = nodeConfig(g, 2, numbered(1), partition.Incarnation{})
		c.Protocol.Store = 101
		join(t, g, 1, 1)
		if _, err := tryJoin(t, c); err == nil {
			t.Fatal("a node with the store of another has joined")
		}
		waitEvent(t, leader, "node=n2", "Rejected: the store belongs to another node")

		if got := rejected(); len(got) != 1 || got[0].Name != "n2" {
			t.Errorf("got the rejected processes %+v, want only n2", got)
		}
		events := eventsAt(t, leader, "")
		if n := countCode(events, "wrong-settings"); n != 2 {
			t.Errorf("got %d events with the code wrong-settings, want 2: %+v", n, events)
		}
	})
}

// The leader learns the caller from the coordinator that forwards the command.
func TestEventsNameOperatorButNoPrefix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startAccessGroup(t)
		leader := g.Leader()
		changePolicy(t, g.Coordinator(others(g, leader.ID())[0]), "/v1/roles/shop", `{"grants":[{"prefix":"secret/","verbs":["read"]}]}`)
		e := waitEvent(t, leader, "kind=rbac", "")
		if want := "Set to capability none and 1 grant, by client/admin"; e.Subject != "role shop" || e.Text != want {
			t.Errorf("got %+v, want %q about role shop", e, want)
		}
	})
}

func TestEventsQuery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		get := func(query, etag string) *httptest.ResponseRecorder {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/events?"+query, nil)
			w := httptest.NewRecorder()
			r.Header.Set("If-None-Match", etag)
			leader.Handler().ServeHTTP(w, r)
			return w
		}

		elected := waitEvent(t, leader, "", "Elected")
		etag := get("", "").Header().Get("ETag")
		if w := get("", etag); w.Code != http.StatusNotModified {
			t.Errorf("with the ETag: got %d, want 304", w.Code)
		}

		join(t, g, 1, 1)
		placed := waitEvent(t, leader, "", "placed")
		if w := get("", etag); w.Code != http.StatusOK {
			t.Errorf("with an old ETag: got %d, want 200", w.Code)
		}

		for query, want := range map[string]int{
			"": 4, "limit=3": 3, fmt.Sprint("after=", elected.ID): 2, fmt.Sprint("after=", placed.ID): 0,
			"node=n1": 1, "kind=move": 0, "partition=partition-1": 0,
		} {
			if got := eventsAt(t, leader, query); len(got) != want || got == nil {
				t.Errorf("%q: got %+v, want %d events", query, got, want)
			}
		}

		for _, query := range []string{"limit=0", "after=-1", "kind=fail", "partition=x"} {
			if w := get(query, ""); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "want") {
				t.Errorf("%q: got %d %s, want 400 with what would be right", query, w.Code, w.Body)
			}
		}
	})
}

// The coordinators that do not lead report their certificates to the leader.
func TestEventsOfCoordinatorsCertificates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, err := ca.New("shop", 365*24*time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		g := coordinatortest.New(t, 3)
		dirs := map[string]string{}
		for id, life := range map[string]time.Duration{"c1": time.Hour, "c2": 61 * time.Minute, "c3": 72 * time.Hour} {
			dirs[id] = t.TempDir()
			if _, err := a.Write(dirs[id], certs.Identity{Cluster: "shop", Role: certs.Coordinator, Name: id}, nil, life, false); err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(50 * time.Minute)

		g.Configure = func(c *coordinator.Config) {
			var err error
			c.Certificates, err = certs.Open(certs.Config{Dir: dirs[c.ID], Cluster: "shop", Role: certs.Coordinator, Name: c.ID})
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(c.Certificates.Close)
		}
		g.Start()
		leader := g.Leader()
		waitEvent(t, leader, "node=c1", "A certificate expires on 2000-01-01 at 01:00 UTC")
		waitEvent(t, leader, "node=c2", "A certificate expires on 2000-01-01 at 01:01 UTC")
		if n := countCode(eventsAt(t, leader, ""), "certificate-expiring"); n != 2 {
			t.Errorf("got %d events of certificates, want 2", n)
		}
	})
}

// A finding has one start and one pair of events without any caller, although it flaps and the leader changes.
func TestEventsOfFindings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		join(t, g, 1, 1)
		const query = "kind=finding&node=moves-paused"
		run := func(command string, d time.Duration) {
			t.Helper()
			var response string
			if code := request(t, leader, http.MethodPost, "/v1/rebalance",
				fmt.Sprintf(`{"paused":%v}`, command == "pause"), &response); code != http.StatusOK {
				t.Fatalf("%s: got status %d: %s", command, code, response)
			}
			pass(d)
		}

		run("pause", 3*time.Second)
		run("resume", 5*time.Second)
		if got := eventsAt(t, leader, query); len(got) != 0 {
			t.Errorf("got %+v, want no event for a short finding", got)
		}

		run("pause", 8*time.Second)
		begun := waitEvent(t, leader, query, "Moves are paused")

		// The finding ends and returns under a new leader.
		g.Stop(leader.ID())
		leader = g.Leader(leader.ID())
		run("resume", 15*time.Second)
		run("pause", 8*time.Second)

		var s status.Status
		request(t, leader, http.MethodGet, "/v1/status", "", &s)
		if !slices.ContainsFunc(s.Findings, func(f status.Finding) bool { return f.Code == begun.Code && f.Since.Equal(begun.Time) }) {
			t.Errorf("got %+v, want the start of %+v", s.Findings, begun)
		}

		run("resume", 65*time.Second)
		if got := eventsAt(t, leader, query); len(got) != 2 || got[0].Text != "Ended: Moves are paused" {
			t.Errorf("got %+v, want one beginning and one end", got)
		}
		if n := countCode(eventsAt(t, leader, ""), "coordinator-down"); n != 1 {
			t.Errorf("got %d events for the stopped coordinator, want 1", n)
		}
	})
}

func TestEventsOfOverdueBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		node := joinWithPolicy(t, g, 1, 1, &policyStore{})
		coordinatortest.Eventually(t, "the first placement", func() bool { return leader.Map().Placed() })
		var response string
		if code := request(t, leader, http.MethodPost, "/v1/settings", `{"backup":{"url":"/b","every":60}}`, &response); code != http.StatusOK {
			t.Fatalf("got status %d: %s", code, response)
		}

		const query = "kind=finding&node=backup-overdue"
		pass(85 * time.Second)
		if got := eventsAt(t, leader, query); len(got) != 0 {
			t.Errorf("got %+v, want no event before the backup is overdue", got)
		}

		pass(15 * time.Second)
		waitEvent(t, leader, query, "The scheduled backup is overdue")

		report := partition.BackupReport{Node: "n1", URL: "/b", Made: partition.LastBackup{Name: "b-1", Time: time.Now().UnixMilli()}}
		coordinatortest.Eventually(t, "the backup is recorded", func() bool { return node.RecordBackup(t.Context(), report) })
		pass(70 * time.Second)
		if got := eventsAt(t, leader, query); len(got) != 2 || got[0].Text != "Ended: The scheduled backup is overdue" {
			t.Errorf("got %+v, want one beginning and one end", got)
		}
	})
}

// The reports about a distant zone never end, so they must not keep the cluster from being healthy.
func TestDistantZoneCausesNoLastingWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1, ExpectNodes: 3}
		g.Start()
		leader := g.Leader()

		var slow atomic.Pointer[[]partition.NodeID]
		slow.Store(&[]partition.NodeID{"n2"})
		for i, zone := range []string{"near", "far", "far"} {
			c := nodeConfig(g, i+1, numbered(1), partition.Incarnation{})
			c.Zone = zone
			if zone == "near" {
				c.Report = func() cluster.Report { return cluster.Report{SlowNodes: *slow.Load()} }
			}
			mustJoin(t, c)
		}
		waitEvent(t, leader, "node=n2", "Delays writes")

		slow.Store(&[]partition.NodeID{"n2", "n3"})
		waitEvent(t, leader, "node=n2", "No longer delays writes")

		var nodes mapjson.Nodes
		request(t, leader, http.MethodGet, "/v1/nodes", "", &nodes)
		if got := nodes.Nodes[1].ReportedSlowBy; len(got) > 0 {
			t.Errorf("got the reporters %v of n2, want none", got)
		}

		var metrics string
		request(t, leader, http.MethodGet, "/metrics", "", &metrics)
		if strings.Contains(metrics, `fault="slow"`) {
			t.Error("the metrics show a slow node, want none")
		}
	})
}
