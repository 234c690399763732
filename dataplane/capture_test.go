package dataplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// captured is a capture in memory.
type captured struct {
	*capture.Result
	snapshots, entries map[partition.ID][][]byte
	begun              int // how many copies have begun
}

// captureCall returns a Call that uses the HTTP interface of a node.
func (c *testCluster) captureCall(at partition.NodeID) capture.Call {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.node(at).HTTPAddr()+capture.Path, bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		response, err := c.client.Do(request)
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		reply, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return nil, errors.New(string(reply))
		}
		return reply, err
	}
}

// capture runs a capture. previous may be nil. onPiece, which may be nil too, sees each piece.
func (c *testCluster) capture(call capture.Call, rate int64, previous *captured, onPiece func(capture.Piece)) *captured {
	c.t.Helper()
	got := &captured{snapshots: map[partition.ID][][]byte{}, entries: map[partition.ID][][]byte{}}
	o := capture.Options{Rate: rate}
	if previous != nil {
		o.Previous = previous.Result
		got.snapshots = maps.Clone(previous.snapshots)
		got.entries = maps.Clone(previous.entries)
	}

	var err error
	got.Result, err = capture.Run(c.t.Context(), call, o, func(p capture.Piece) error {
		if p.IsFirst {
			got.begun++
			got.snapshots[p.Partition] = nil
			got.entries[p.Partition] = nil
		}
		list := got.snapshots
		if p.IsEntries {
			list = got.entries
		}
		list[p.Partition] = append(slices.Clip(list[p.Partition]), p.Data)
		if onPiece != nil {
			onPiece(p)
		}
		return nil
	})

	if err != nil {
		c.t.Fatal(err)
	}
	return got
}

func eachPiece(pieces [][]byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for i := 0; i < len(pieces) && yield(pieces[i], nil); i++ {
		}
	}
}

// contents decodes all partitions.
func (c *captured) contents(t *testing.T) (values map[string]capture.Value, results []capture.Remembered) {
	t.Helper()
	values = map[string]capture.Value{}
	for i, at := range c.Points {
		id := partition.ID(i)
		last := ""
		err := capture.Decode(id, at, c.Decisions, eachPiece(c.snapshots[id]), eachPiece(c.entries[id]), capture.Visitor{
			Value: func(v capture.Value) error {
				if string(v.Key) <= last {
					t.Errorf("%s: got key %s after %s", id, v.Key, last)
				}
				last = string(v.Key)
				v.Value = bytes.Clone(v.Value)
				values[last] = v
				return nil
			},
			Remembered: func(r capture.Remembered) error { results = append(results, r); return nil },
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return values, results
}

// countUp writes 1, 2, 3 and so on to some keys in turn, each after the one before was acknowledged, until stop.
func (c *testCluster) countUp(keys int) (acknowledged *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	acknowledged = new(atomic.Int64)
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 1; ctx.Err() == nil; i++ {
			if status, body := c.do("n1", http.MethodPut, fmt.Sprint("number-", i%keys), fmt.Append(nil, i)); status/100 != 2 {
				c.t.Errorf("put %d: got %d %s, want 2xx", i, status, body)
				return
			}
			acknowledged.Store(int64(i))
			<-time.After(20 * time.Millisecond)
		}
	})
	stop = func() { cancel(); writer.Wait() }
	c.t.Cleanup(stop)
	waittest.Eventually(c.t, "all keys have a number", func() bool { return acknowledged.Load() >= int64(keys) })
	return acknowledged, stop
}

// fill writes enough for several pieces in each partition, at a low rate.
func (c *testCluster) fill(count int) {
	c.t.Helper()
	for i := range count {
		if status, body := c.do("n1", http.MethodPut, fmt.Sprint("filler-", i), make([]byte, 40<<10)); status/100 != 2 {
			c.t.Fatalf("put: got %d %s, want 2xx", status, body)
		}
	}
}

func TestCaptureHasOnePointInTime(t *testing.T) {
	t.Parallel()
	const partitions, numbers, fillers, rate = 4, 8, 40, 512 << 10
	for _, test := range []struct {
		name string
		// fault comes with the first piece that is not the first of its partition.
		fault        func(c *testCluster)
		losesReplies bool
		copiesAgain  bool
	}{
		{name: "no fault", fault: func(*testCluster) {}},
		{name: "lost replies", fault: func(*testCluster) {}, losesReplies: true},
		{name: "new primaries", fault: func(c *testCluster) { c.makePrimary("n3") }},
		{name: "lost nodes", copiesAgain: true, fault: func(c *testCluster) {
			c.stop("n2")
			c.removeFromInSync("n2")
			c.stop("n3")
			c.start("n3")
		}},
		{name: "forgotten entries", copiesAgain: true, fault: func(c *testCluster) { c.fill(fillers) }},
		{name: "new lineage", copiesAgain: true, fault: func(c *testCluster) {
			c.coordinators.changeMap(func(m *partition.Map) {
				for i, p := range m.Partitions {
					m.Partitions[i] = nextConfiguration(m, p, p.Primary, p.Replicas)
					m.Partitions[i].Lineage = p.Lineage%1000 + 1
				}
			})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newConfiguredCluster(t, 3, partitions, func(c *Config) { c.WatchHistory = 1 << 20 })
				c.fill(fillers)
				acknowledged, stop := c.countUp(numbers)

				call := c.captureCall("n1")
				if test.losesReplies {
					whole := call
					seen := new(sync.Map)
					call = func(ctx context.Context, request []byte) ([]byte, error) {
						reply, err := whole(ctx, request)
						if _, isRetry := seen.LoadOrStore(string(request), true); len(reply) > 64<<10 && !isRetry {
							return nil, io.ErrUnexpectedEOF
						}
						return reply, err
					}
				}

				before := acknowledged.Load()
				began := time.Now()
				fault := sync.OnceFunc(func() { test.fault(c) })
				got := c.capture(call, rate, nil, func(p capture.Piece) {
					if !p.IsFirst {
						fault()
					}
				})
				stop()
				if took := time.Since(began); took < 2*time.Second {
					t.Errorf("1,600 KiB at 512 KiB/s took %v", took)
				}
				if !test.losesReplies && test.copiesAgain != (got.begun > partitions) { // a lost last piece costs its partition
					t.Errorf("%d copies of %d partitions have begun; want more: %t", got.begun, partitions, test.copiesAgain)
				}

				values, _ := got.contents(t)
				var all []int
				for i := range numbers {
					n, _ := strconv.Atoi(string(values[fmt.Sprint("number-", i)].Value))
					all = append(all, n)
				}
				slices.Sort(all)
				if len(values) != numbers+fillers {
					t.Errorf("got %d keys, want %d", len(values), numbers+fillers)
				}
				if all[numbers-1]-all[0] != numbers-1 {
					t.Errorf("got the numbers %v, want consecutive ones", all)
				}
				if int64(all[0]) <= before {
					t.Errorf("got the numbers %v, want all above %d", all, before)
				}
			})
		})
	}
}

func TestCaptureSkipsUnchangedPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 4)
		c.putAll(0, 20, "n1")
		call := c.node("n1").captures.Call
		first := c.capture(call, 0, nil, nil)

		changed := partition.OfString("key-0", 4)
		late := 1
		for partition.OfString(fmt.Sprint("key-", late), 4) == changed {
			late++
		}

		c.do("n1", http.MethodDelete, "key-0", nil)
		second := c.capture(call, 0, first, func(p capture.Piece) {
			if p.IsFirst { // Run has found the other partitions unchanged by now
				c.do("n1", http.MethodDelete, fmt.Sprint("key-", late), nil)
			}
		})
		if values, _ := second.contents(t); len(values) != 18 {
			t.Errorf("got %d keys, want 18", len(values))
		}
		if second.begun != 1 {
			t.Errorf("got %d copies, want 1", second.begun)
		}
		if slices.Index(second.Continues, false) != int(changed) {
			t.Errorf("got continues %v, want the first false for %s", second.Continues, changed)
		}

		second.Points[changed].Hash++
		if third := c.capture(call, 0, second, nil); third.begun != 1 || third.Continues[changed] {
			t.Errorf("another hash: got %d copies and continues %v, want a copy of %s", third.begun, third.Continues, changed)
		}
	})
}

func TestCaptureHasTimeLeftAndResults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)

		put := func(key string) {
			request, _ := http.NewRequest(http.MethodPut, "http://"+c.node("n1").HTTPAddr()+"/v1/kv/"+key+"?ttl=1h", strings.NewReader("v"))
			request.Header = http.Header{"Idempotency-Key": {key}, "Content-Type": {"text/plain"}}
			response, err := c.client.Do(request)
			if err != nil {
				t.Fatalf("put %s: %v", key, err)
			}
			if err := response.Body.Close(); err != nil {
				t.Fatalf("put %s: close the response: %v", key, err)
			}
			if response.StatusCode/100 != 2 {
				t.Fatalf("put %s: got %d, want 2xx", key, response.StatusCode)
			}
		}

		put("in-snapshot")
		<-time.After(5 * time.Second)
		got := c.capture(c.captureCall("n1"), 0, nil, func(p capture.Piece) {
			if p.IsFirst {
				put("in-entry")
			}
		})

		values, results := got.contents(t)
		for key, age := range map[string]time.Duration{"in-snapshot": 5 * time.Second, "in-entry": 0} {
			if v := values[key]; v.Format != "text/plain" || (time.Hour-v.TTL).Round(time.Second) != age {
				t.Errorf("%s: got %+v, want the format, and an hour less %v", key, v, age)
			}
		}
		if len(results) != 2 || results[0].TTL.Round(time.Second) != 10*time.Minute-5*time.Second {
			t.Errorf("got results %+v, want two, with the time that they have left", results)
		}

		got.Points[0].Now += entry.LoggedTime(time.Hour / time.Millisecond)
		if values, results := got.contents(t); len(values)+len(results) > 0 {
			t.Errorf("an hour later: got %+v and %+v, want nothing", values, results)
		}

		snapshot := got.snapshots[0]
		entries := got.entries[0]
		flipped := bytes.Clone(entries[0])
		flipped[0]++
		for name, pieces := range map[string][2][][]byte{
			"no entries": {snapshot, nil}, "no snapshot": {nil, entries}, "entries twice": {snapshot, slices.Concat(entries, entries)},
			"snapshot twice": {slices.Concat(snapshot, snapshot), entries}, "entries of another history": {snapshot, {flipped}},
		} {
			err := capture.Decode(0, got.Points[0], nil, eachPiece(pieces[0]), eachPiece(pieces[1]), capture.Visitor{})
			if !errors.Is(err, capture.ErrCorrupt) {
				t.Errorf("%s: got %v, want %v", name, err, capture.ErrCorrupt)
			}
		}
	})
}

func TestLongestHoldIsMeasured(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			c.Registerer = registry
			c.Gatherer = registry
		})
		c.putAll(0, 1, "n1")
		<-time.After(time.Second) // the primary rests
		c.node("n1").replicas.executors.Hold(&hold.Request{ID: 1, Partitions: []partition.ID{0}})
		<-time.After(time.Second)
		c.capture(c.captureCall("n1"), 0, nil, nil) // this hold is shorter
		if got := c.metric("n1", "holdfast_longest_hold_seconds"); got < 0.2 || got > 0.225 {
			t.Errorf("a hold without a resume: got %v s, want 0.2 s and at most one tick", got)
		}
	})
}

func TestCaptureLaysTransactionOverSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		for _, key := range []string{"deleted", "kept", "sum", "touched"} {
			c.do("n1", http.MethodPut, "%7Bt%7D"+key, []byte("1"))
		}

		got := c.capture(c.captureCall("n1"), 0, nil, func(p capture.Piece) {
			if !p.IsFirst {
				return
			}
			response, err := c.client.Post("http://"+c.node("n1").HTTPAddr()+"/v1/txn", "application/json", strings.NewReader(`{"then":[
				{"op":"delete","key":"{t}deleted"},{"op":"put","key":"{t}new","value":"v","ttl":"2h","content_type":"text/plain"},
				{"op":"increment","key":"{t}sum","delta":2},{"op":"touch","key":"{t}touched","ttl":"1h"}]}`))
			if err != nil {
				t.Errorf("transaction: %v", err)
				return
			}
			if err := response.Body.Close(); err != nil {
				t.Errorf("transaction: close the response: %v", err)
			}
			if response.StatusCode != http.StatusOK {
				t.Errorf("transaction: got %d, want 200", response.StatusCode)
			}
		})

		values, _ := got.contents(t)
		all := map[string]string{}
		for key, v := range values {
			all[key] = fmt.Sprintf("%s %v", v.Value, v.TTL.Round(time.Hour).Hours())
		}
		want := map[string]string{"{t}kept": "1 0", "{t}new": "v 2", "{t}sum": "3 0", "{t}touched": "1 1"}
		if !maps.Equal(all, want) || values["{t}new"].Format != "text/plain" {
			t.Errorf("got %+v, want these values and hours, and the format: %v", values, want)
		}
	})
}

func TestNodeDatesBackupsByClusterTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const skew = 72 * time.Hour
		c := newCluster(t, 3, 1)
		c.node("n2").cluster.clock.SimulateSkew(skew)
		c.node("n3").cluster.clock.SimulateSkew(skew)
		<-time.After(3 * time.Second) // n1 measures the other clocks

		result, err := c.node("n1").backups.source.Capture(t.Context(), capture.Options{}, func(capture.Piece) error { return nil })
		if err != nil || (time.Until(result.Time)-skew).Abs() > time.Second {
			t.Errorf("got %+v and %v, want the time of the majority", result, err)
		}
	})
}
