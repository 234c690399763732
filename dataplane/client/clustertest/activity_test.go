package clustertest

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func getJSON[T any](t *testing.T, addr, path string) (value T) {
	t.Helper()
	response, text := send(t, "GET", addr, path, "")
	if err := json.Unmarshal([]byte(text), &value); err != nil || response.StatusCode != 200 {
		t.Fatalf("%s%s: got %d %s, %v", addr, path, response.StatusCode, text, err)
	}
	return value
}

// requestsIn returns the number of requests in a series of rates.
func requestsIn(rates []*float64) (count int) {
	for _, rate := range rates {
		if rate != nil {
			count += int(*rate*status.TrafficStep.Seconds() + 0.5)
		}
	}
	return count
}

// Both nodes get requests for one key, so one of them forwards its writes.
func TestActivityOfAllNodesIsSummed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		began := time.Now()
		g.Settings = partition.Settings{Partitions: 2, ReplicationFactor: 2, ExpectNodes: 2}
		g.Start()

		var nodes []*dataplane.DataNode
		t.Cleanup(func() { <-time.After(time.Second) }) // the ticks of the listeners stop
		for _, id := range []string{"n1", "n2"} {
			n, err := dataplane.Start(t.Context(), dataplane.Config{
				NodeID: partition.NodeID(id), DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: id + ":7071",
				Coordinators: g.PeerAddrs(), Network: g.Host(id),
				ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP, Clock: func() replica.Time { return replica.Time(time.Hour + time.Since(began)) },
				ScrubRate: -1, Logger: coordinatortest.Logger(t),
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = n.Close() })
			nodes = append(nodes, n)
		}

		for _, n := range nodes {
			waittest.Eventually(t, "the partitions are placed", func() bool {
				located, _ := send(t, "GET", n.HTTPAddr(), "/v1/locate/a", "")
				return located.StatusCode == 200
			})
		}

		request := func(n *dataplane.DataNode, method, body string) {
			t.Helper()
			if response, text := send(t, method, n.HTTPAddr(), "/v1/kv/a", body); response.StatusCode/100 != 2 {
				t.Fatalf("%s: got %d %s", method, response.StatusCode, text)
			}
		}
		for i := range 10 {
			request(nodes[i%2], "PUT", "123")
			request(nodes[i%2], "GET", "")
		}

		servers := []string{nodes[0].HTTPAddr(), g.Leader().HTTPAddr()}
		home := partition.OfString("a", 2)
		wantTraffic := func(reads, writes int, missing ...partition.NodeID) {
			t.Helper()
			<-time.After(status.TrafficStep)
			for _, addr := range servers {
				got := getJSON[status.Traffic](t, addr, "/v1/traffic")
				if n := requestsIn(got.Reads); n != reads {
					t.Errorf("%s: got %d reads, want %d", addr, n, reads)
				}
				if n := requestsIn(got.Writes); n != writes {
					t.Errorf("%s: got %d writes, want %d", addr, n, writes)
				}
				if !slices.Equal(got.MissingNodes, missing) {
					t.Errorf("%s: got missing nodes %v, want %v", addr, got.MissingNodes, missing)
				}
			}
		}
		wantTraffic(10, 10)

		for _, addr := range servers {
			load := getJSON[status.Load](t, addr, "/v1/load")
			hot := getJSON[status.HotKeys](t, addr, "/v1/hot-keys")
			keys := *load.Keys[home]
			if size := *load.Bytes[home]; keys != 1 || size != 4 {
				t.Errorf("%s: got %d keys of %d bytes in %v, want 1 of 4 bytes", addr, keys, size, home)
			}
			keys = *load.Keys[1-home]
			if rate := load.Requests[1-home]; keys != 0 || rate != 0 {
				t.Errorf("%s: got %d keys and %v requests a second in %v, want none", addr, keys, rate, 1-home)
			}

			want := []status.HotKey{{Key: "a", Partition: home, Requests: load.Requests[home], Traffic: load.Traffic[home], ReadShare: 0.5}}
			if !reflect.DeepEqual(hot.Keys, want) {
				t.Errorf("%s: got hot keys %+v, want %+v", addr, hot.Keys, want)
			}

			// Each node divides by the time since its own start: at least one step, and at most the window. Rates are rounded.
			lowest := 20/time.Duration(hot.Window).Seconds() - 0.001
			highest := 20 / status.TrafficStep.Seconds()
			if hot.Requests < lowest || hot.Requests > highest {
				t.Errorf("%s: got %v requests a second, want %v to %v", addr, hot.Requests, lowest, highest)
			}
		}

		if f := getJSON[status.Report](t, servers[0], "/v1/report").Stats; f.DiskUsed <= 0 || f.DiskUsed > f.DiskTotal {
			t.Errorf("got %+v, want the stats of the disk", f)
		}

		request(nodes[0], "GET", "")
		_ = nodes[1].Close()
		wantTraffic(11, 10, "n2")
	})
}
