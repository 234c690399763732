package gateway

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func reportOf(t *testing.T, r response) (report status.Report) {
	t.Helper()
	if err := json.Unmarshal(r.want(t, 200, "").body, &report); err != nil {
		t.Fatal(err)
	}
	return report
}

func (n *testNode) report(t *testing.T, query string) status.Report {
	t.Helper()
	return reportOf(t, n.do("GET", "/v1/report"+query, ""))
}

func TestReportHasStats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		started := time.Now()
		n := serveSecure(t, newFakeBackend("n4"), Limits{MaxConnections: 50}, func(o *testOptions) { o.Version = "1.2" })
		for range 20 {
			n.do("PUT", "/v1/kv/a", "v")
		}

		<-time.After(4 * time.Second)
		r := n.report(t, "")
		want := status.Stats{
			Started: started.UTC(), Version: "1.2", Requests: 5, DiskOwn: 20,
			LargestReplica: new(fakeStorage).ReplicaSizes()[0], DiskUsed: 30, DiskTotal: 100,
			MemoryUsed: r.Stats.MemoryUsed, MemoryLimit: r.Stats.MemoryLimit,
			MaxWatches:  40,
			Connections: 1, MaxConnections: 50, CertificateExpires: started.Add(time.Hour).UTC(), CPUUsed: r.Stats.CPUUsed, CPULimit: runtime.GOMAXPROCS(0),
			SyncTime: mapjson.Seconds(time.Millisecond),
		}
		from, to := started.Add(-time.Hour/2).UTC(), want.CertificateExpires
		certificates := status.CertificateExpiry{Own: to, OwnFrom: from, CA: to, CAFrom: from}
		wantReport := status.Report{Node: "n4", Stats: want, Certificates: certificates, LargeCollections: new(fakeStorage).LargeCollections()}
		if !reflect.DeepEqual(r, wantReport) || want.MemoryUsed < 1<<20 {
			t.Errorf("got %+v, want %+v", r, want)
		}

		for _, query := range []string{"?with=all", "?with=load,load", "?with=traffic&from=7"} {
			n.do("GET", "/v1/report"+query, "").want(t, 400, "bad-parameter")
		}
	})
}

func TestReportIsServedBeyondLimitOfConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxConnections: 1})
		n.dial(t)
		n.do("PUT", "/v1/kv/a", "v").want(t, 429, "too-many-connections")
		if f := n.report(t, "").Stats; f.Connections != 1 || f.RejectedConnections != 2 {
			t.Errorf("got %+v, want 1 connection, and 2 beyond the limit", f)
		}
	})
}

func TestWhatCountsAsRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			a := replica.Response{Partition: op.Partition, Epoch: op.Epoch, Outcome: replica.DiskFull}
			switch {
			case op.Transaction != nil && op.Transaction.IsReadOnly():
				read := []transaction.OperationResult{{Existed: true, Value: &transaction.Value{Sequence: 1, Data: []byte("1234")}}}
				a.Outcome = replica.Decided
				a.Value = (&transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: read}).Encode()
			case op.Transaction != nil:
				a.Outcome = replica.Decided
				a.Value = (&transaction.Result{FailedCheck: 0}).Encode()
			case string(op.Key) != "full":
				a = f.apply(&op)
			}
			done(a, routing.Replied)
		}
		n := serve(t, f, Limits{})

		n.do("PUT", "/v1/kv/a", "123").want(t, 201, "")
		n.do("GET", "/v1/kv/a", "").want(t, 200, "")
		n.do("HEAD", "/v1/kv/a", "").want(t, 200, "")
		n.do("GET", "/v1/kv/a?wait=1s", "").want(t, 200, "")
		n.do("DELETE", "/v1/kv/b", "").want(t, 204, "")
		n.do("PUT", "/v1/kv/full", "").want(t, 507, "")
		n.post("/v1/batch", `{"operations":[{"op":"get","key":"a"},{"op":"get","key":"b"}]}`).want(t, 200, "")
		n.post("/v1/batch", `{"operations":[{"op":"get","key":"a"},{"op":"put","key":"b","value":"12"},{"op":"put","key":"full","value":""}]}`).want(t, 200, "")
		n.post("/v1/txn", `{"then":[{"op":"get","key":"t"}]}`).want(t, 200, "")
		n.post("/v1/txn", `{"checks":[{"key":"t","value":""}],"then":[{"op":"increment","key":"t","delta":1}]}`).want(t, 200, "")
		for _, path := range []string{"/v1/report", "/v1/cluster", "/v1/partitions", "/metrics", "/readyz", "/v1/kv/a?ttl=x"} { // none of these counts
			n.do("GET", path, "")
		}

		<-time.After(status.TrafficStep)

		r := n.report(t, "?with=traffic,load,hot-keys")
		// All requests take no virtual time. The histogram also has the invalid GET.
		want := []status.Step{{Counts: status.Counts{Reads: 7, Writes: 4, DiskFull: 2, ReadLatency: status.Buckets{5}, WriteLatency: status.Buckets{5}}}}
		if !slices.Equal(r.Traffic.Steps, want) {
			t.Errorf("got %+v, want %+v", r.Traffic.Steps, want)
		}
		if again := n.report(t, fmt.Sprintf("?with=traffic&from=%s.%d", r.Traffic.Run, r.Traffic.Next)); len(again.Traffic.Steps) != 0 {
			t.Errorf("got %+v, want no step twice", again.Traffic.Steps)
		}

		got := map[string][3]float64{}
		for _, k := range r.HotKeys.Keys {
			got[k.Key] = [3]float64{k.Requests, k.Traffic, k.ReadShare}
		}
		if want := (map[string][3]float64{"a": {0.6, 2.1, 0.833}, "b": {0.3, 0.5, 0.333}, "full": {0.2, 0.8, 0}, "t": {0.2, 0.6, 1}}); !maps.Equal(got, want) {
			t.Errorf("got requests, traffic and part of reads %v, want %v", got, want)
		}
		rate := status.PartitionRate{Partition: partition.OfString("b", len(f.Map().Partitions)), Requests: 0.3, Traffic: 0.5}
		if !slices.Contains(r.Load.Rates, rate) || len(r.Load.Replicas) != 1 {
			t.Errorf("got %+v, want %+v and one replica", r.Load, rate)
		}
	})
}

func TestHotKeyIsReportedAndExported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})

		connections := []net.Conn{n.dial(t), n.dial(t)}
		for i := range 3000 {
			c := connections[i%2]
			fmt.Fprint(c, "GET /v1/kv/hot HTTP/1.1\r\nHost: a\r\n\r\n")
			readResponse(t, c)
		}

		<-time.After(status.TrafficStep)
		hot := n.report(t, "").Stats.HotPartition
		if hot == nil || hot.Partition != partition.OfString("hot", len(n.Map().Partitions)) {
			t.Fatalf("got %+v, want the partition of the key", hot)
		}

		if r := n.do("GET", "/metrics", ""); !r.hasLine(fmt.Sprint("holdfast_hot_key_requests_per_second ", hot.Requests)) ||
			!r.hasLine(fmt.Sprint("holdfast_hot_key_share ", hot.Share)) {
			t.Errorf("got %s, want the gauges of %+v", r.body, hot)
		}
	})
}

func TestNamesOfHotKeysNeedPermissionToList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t)
		n.addToken("all", access.NoCapability, access.Grant{Verbs: access.Read})
		n.addToken("lister", access.View, access.Grant{Prefix: "a/", Verbs: access.List}, access.Grant{Prefix: "b/", Verbs: access.Read})

		for _, key := range []string{"a/secret", "a/secret", "b/secret%ff"} {
			n.as("all", "GET", "/v1/kv/"+key, "").want(t, 404, "")
		}
		n.as("none", "GET", "/v1/kv/denied", "").want(t, 403, "")

		for role, want := range map[string][]string{"view": {"", ""}, "lister": {"a/secret", ""}} {
			r := n.as(role, "GET", "/v1/report?with=hot-keys", "")
			if got := reportOf(t, r).LargeCollections; len(got) != 1 || (got[0].Text != "") != (role == "lister") {
				t.Errorf("%s: got %+v, want a collection whose name only the lister sees", role, got)
			}
			var names []string
			for _, k := range reportOf(t, r).HotKeys.Keys {
				names = append(names, k.Key)
			}
			if !slices.Equal(names, want) || strings.Contains(string(r.body), "key_base64") {
				t.Errorf("%s: got %s, want the names %q", role, r.body, want)
			}
		}
	})
}
