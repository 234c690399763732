package speed

import (
	"encoding/xml"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// The machine's speed varies by a third, and each trial by 2 % more.
func TestIntervalIsNarrowAndCoversTheTrueRatio(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for _, rounds := range []int{2, 3, 8, 30} {
		covered := 0
		for range 2000 {
			var a, b Trial
			for range rounds {
				machine := 1 + random.Float64()/3
				a.rounds = append(a.rounds, sample{1, 1, 0.8 * machine * (1 + 0.02*random.NormFloat64())})
				b.rounds = append(b.rounds, sample{1, 1, machine * (1 + 0.02*random.NormFloat64())})
			}

			r := a.over(&b, sample.cpuEach)
			if math.Abs(r.value-0.8) <= r.spread {
				covered++
			}
			if rounds >= 8 && r.spread > 0.05 {
				t.Fatalf("%d rounds: %v; want the machine's speed to cancel out", rounds, r)
			}
		}

		if covered < 1860 || covered > 1940 {
			t.Errorf("%d rounds: %d of 2000 intervals cover the ratio, want 95 %%", rounds, covered)
		}
	}
}

func TestLateFlushesLowerTheRate(t *testing.T) {
	t.Parallel()
	if s := (sample{1000, 1, 2}).extendedTo(2.5); s.rate() != 800 || s.cpu != 2.5 {
		t.Errorf("got %+v, want 800 operations a second", s)
	}
}

func TestBuildOptions(t *testing.T) {
	t.Parallel()
	o, err := ParseBuild("sh,secure,partitions=64,GODEBUG=a=1,--memtable-size=1GiB")
	if err != nil {
		t.Fatal(err)
	}

	if !o.Secure {
		t.Error("Secure = false, want true")
	}
	if o.Partitions != 64 {
		t.Errorf("Partitions = %d, want 64", o.Partitions)
	}
	if _, command, _ := o.Place("n1"); !slices.Contains(command, "GODEBUG=a=1") {
		t.Errorf("n1 is started with %q, want GODEBUG=a=1 in it", command)
	}
	if !slices.Contains(o.NodeFlags, "--memtable-size=1GiB") {
		t.Errorf("NodeFlags = %q, want --memtable-size=1GiB among them", o.NodeFlags)
	}

	for _, build := range []string{"", "./absent", "sh,", "sh,partitions=x", "sh,parts=4"} {
		if _, err := ParseBuild(build); err == nil {
			t.Errorf("%q: want an error", build)
		}
	}
}

func TestRedisCallsCountOnlyFullSuccesses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		workload, reply string
		ok              bool
	}{
		{"set", "+OK *2 :1 :2 ", true},
		{"set", "+OK *2 :1 :1 ", false},
		{"set", "+OK *2 :0 :2 ", false},
		{"set", "-MOVED *2 :1 :2 ", false},
		{"redis-get", "$1 v ", true},
		{"redis-get", "$1 w ", false},
		{"redis-get-16", strings.Repeat("$1 v ", 15) + "$-1 ", false},
	} {
		client, server := net.Pipe()
		go io.Copy(io.Discard, server)
		go io.WriteString(server, strings.ReplaceAll(c.reply, " ", "\r\n"))
		if err := workloads[c.workload].redisCall(client, atRandom([]string{"k"}), "v")(t.Context(), 0); (err == nil) != c.ok {
			t.Errorf("%s with the reply %q: %v", c.workload, c.reply, err)
		}
		client.Close()
	}
}

func TestHTTPWorkloads(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { requests <- r }))
	defer server.Close()
	conn := &load.Conn{Target: server.Listener.Addr().String(), Timeout: time.Minute}
	defer conn.Close()

	seen := map[string]bool{"": true}
	for name, w := range workloads {
		call := w.httpCall(conn, atRandom([]string{"foo", "{foo}2", "bar", "{bar}2"}), []byte("v"))
		for i := 0; i < 2 && w.Pipeline == 0; i++ {
			if err := call(t.Context(), i); (err != nil) != w.IsRead {
				t.Fatalf("%s: %v; want an error only for a read of the wrong value", name, err)
			}

			r := <-requests
			key := r.Header.Get("Idempotency-Key")
			if seen[key] == strings.Contains(name, "-keyed") || r.URL.Query().Has("ttl") != (name == "put-ttl") {
				t.Errorf("%s sent %s with the Idempotency-Key %q", name, r.URL, key)
			}
			seen[key] = true
		}
	}
}

func TestTransactionsSpanTheirPartitions(t *testing.T) {
	t.Parallel()
	keys := (&Method{Keys: 100_000}).keys()
	for name, want := range map[string]int{"txn-local": 1, "txn-get-local": 1, "txn": 2, "txn-get": 2} {
		nextPair := workloads[name].KeyPairs(atRandom(keys))

		for range 1000 {
			pair, err := nextPair()
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if pair[0] == pair[1] {
				t.Fatalf("%s: got %q, want different keys", name, pair)
			}
			partitions := map[partition.ID]bool{partition.OfString(pair[0], 256): true, partition.OfString(pair[1], 256): true}
			if len(partitions) != want {
				t.Fatalf("%s: %q are in %d partitions, want %d", name, pair, len(partitions), want)
			}
		}
	}
}

func TestPublishReplacesOnlyTheResults(t *testing.T) {
	t.Parallel()
	trial := func(name string, operations float64) *Trial {
		return &Trial{System: &System{Name: name}, Workload: workloads["txn"], memory: 1, rounds: []sample{{operations, 1, 1}, {operations, 1, 1}}}
	}
	c := comparison{build: trial("Holdfast", 300), base: trial("etcd", 100), old: trial("<old>", 200), control: trial("control", 330)}
	c.title = workloads["txn"].Title
	c.build.isDisturbed = true
	c.build.System.cluster = &cluster.Cluster{}

	detail := comparison{title: "not a headline", build: trial("Holdfast", 7), base: trial("etcd", 8), control: trial("control", 7)}

	root := t.TempDir()
	os.MkdirAll(filepath.Join(root, "docs/reference"), 0o755)
	pages := map[string][]string{
		"README.md": {"## Speed", "| 300/s | 100/s | | Two cores. Version 1."},
		"docs/reference/benchmarks.md": {
			"# Benchmarks", "## More nodes", "| 300/s | 100/s | |", "| 7/s | 8/s | | Two cores. Version 1.",
			"set changed; repeat", "caused no flush;",
			"| 0.91 ± 0.00 | 1.10 ± 0.00 | 1.50 ± 0.00 | 0.67 ± 0.00 |", "| option | 0.50 ± 0.00 | 0.30 ± 0.00 |",
		},
	}
	for name := range pages {
		original, _ := os.ReadFile("../../../" + name)
		os.WriteFile(filepath.Join(root, name), original, 0o644)
	}

	rates := &Report{rates: []comparison{c, detail}, Old: "binary", Machine: "Two cores.", Versions: "Version 1."}
	costs := &Report{costs: []comparison{{title: "option", build: c.old, base: c.base, control: c.control}}}
	for _, r := range []*Report{rates, rates, costs} {
		if err := r.Publish(root); err != nil {
			t.Fatal(err)
		}
	}

	for name, wanted := range pages {
		page, _ := os.ReadFile(filepath.Join(root, name))
		for _, want := range wanted {
			if n := strings.Count(strings.Join(strings.Fields(string(page)), " "), want); n != 1 {
				t.Errorf("%s has %q %d times, want once", name, want, n)
			}
		}
	}

	plot, _ := os.ReadFile(filepath.Join(root, "docs/reference", plotName))
	if err := xml.Unmarshal(plot, new(struct{})); err != nil {
		t.Errorf("the plot is malformed: %v", err)
	}
}

func TestStandalonePipelinesHaveKeysOfAllNodes(t *testing.T) {
	t.Parallel()
	s := &System{cluster: &cluster.Cluster{Nodes: []*cluster.Member{{RedisAddr: "n1"}, {RedisAddr: "n2"}}}}
	keys := []string{"a", "b", "c"}

	for _, name := range []string{"set-16", "set-16-ttl", "redis-get-16", "redis-get-16-ttl"} {
		got, err := s.routes(t.Context(), workloads[name], keys)
		if want := []route{{"n1", keys}, {"n2", keys}}; err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got the routes %v, %v, want %v", name, got, err, want)
		}
	}
}
