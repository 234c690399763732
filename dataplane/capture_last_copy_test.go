package dataplane

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

func TestCaptureSavesLastCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 4)
		c.makePrimary("n2")
		c.putAll(0, 20, "n2")
		c.fill(8)
		c.do("n2", http.MethodPut, "last", []byte("acknowledged"))

		for _, id := range []partition.NodeID{"n2", "n3"} {
			c.stop(id)
		}
		c.removeFromInSync("n3")
		c.removeFromInSync("n2")

		first := c.capture(c.captureCall("n1"), 0, nil, nil)
		if tail := c.node("n1").replicas.executors.Tail(partition.Of([]byte("last"), 4)); len(tail) < 2 {
			t.Fatalf("the tail is %v, want an acknowledged write in it", tail)
		}

		second := c.capture(c.captureCall("n1"), 0, first, nil)
		for _, got := range []*captured{first, second} {
			if values, _ := got.contents(t); len(values) != 29 || string(values["last"].Value) != "acknowledged" {
				t.Errorf("got %d keys and %q, want 29 with the last write", len(values), values["last"].Value)
			}
		}
	})
}

func TestPartialCaptureSkipsUnavailablePartitions(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		down     []partition.NodeID
		isMidway bool
	}{{}, {down: []partition.NodeID{"n3"}}, {down: []partition.NodeID{"n3"}, isMidway: true}, {down: []partition.NodeID{"n2", "n3"}}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 16)
				c.putAll(0, 20, "n1")

				var want []partition.ID
				c.coordinators.changeMap(func(m *partition.Map) { // each partition keeps one replica
					for i, p := range m.Partitions {
						own, _ := partition.FindReplica(p.Replicas, p.Primary)
						m.Partitions[i] = nextConfiguration(m, p, p.Primary, []partition.Replica{own})
						m.Partitions[i].Learners = nil
						if slices.Contains(test.down, p.Primary) {
							want = append(want, p.ID)
						}
					}
				})

				fail := sync.OnceFunc(func() {
					for _, id := range test.down {
						c.stop(id)
					}
				})
				if !test.isMidway {
					fail()
					synctest.Wait()
				}

				began := time.Now()
				got, err := capture.Run(t.Context(), c.captureCall("n1"), capture.Options{IsPartial: true}, func(capture.Piece) error { fail(); return nil })
				if err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(got.Skipped, want) {
					t.Errorf("got skipped partitions %v, want %v", got.Skipped, want)
				}
				if took := time.Since(began); took > 40*time.Second {
					t.Errorf("the capture took %v, want at most 40s", took)
				}
			})
		})
	}
}
