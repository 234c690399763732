package processtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// races is how often two clients race in a pattern. Without the guarantee, far fewer would show a wrong result.
const races = 200

// A pattern is a program of two clients, which fails its test after a result that Redis never gives. All its keys begin
// with prefix.
type pattern func(t *testing.T, first, second comparedConn, prefix string)

var (
	orderPatterns = map[string]pattern{
		"data is written before its flag":     dataPrecedesFlag,
		"one of two clients sees the other":   oneSeesTheOther,
		"the second of two GETs is not older": readsDoNotGoBack,
	}
	atomicityPatterns = map[string]pattern{
		"MGET and EXISTS show all of an MSET or nothing": readsAreAtomic,
		"one of two DELs deletes both keys":              deletesAreAtomic,
		"a script that fails keeps its count":            failedScriptCounts,
	}
	// These patterns require cluster version 5.
	watchPatterns = map[string]pattern{"WATCH notices a key that was set and deleted": watchNoticesPassingValue}
)

// runPatterns runs patterns with a client at each of two addresses. The keys begin with tag, which may be empty.
func runPatterns(t *testing.T, first, second, tag string, groups ...map[string]pattern) {
	t.Helper()
	for _, group := range groups {
		for name, run := range group {
			t.Run(name, func(t *testing.T) { run(t, dialCompared(t, first), dialCompared(t, second), tag+t.Name()+":") })
		}
	}
}

// With five nodes and three replicas, a node serves some reads itself, and forwards others.
func TestRedisPatternsGetResultsOfRedis(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	c := start(t, withRedis(cluster.Options{Coordinators: 1, Nodes: 5, Partitions: 16}))

	t.Run("standalone port", func(t *testing.T) {
		runPatterns(t, c.Nodes[0].RedisAddr, c.Nodes[1].RedisAddr, "", orderPatterns, atomicityPatterns, watchPatterns)
	})

	t.Run("cluster port", func(t *testing.T) {
		const tag = "{tag}"
		owner := slices.IndexFunc(c.Nodes, func(m *cluster.Member) bool {
			return dialCompared(t, m.RedisClusterAddr).ask("SET", tag, "").Code() != "MOVED"
		})
		if owner < 0 {
			t.Fatalf("all nodes redirect %s", tag)
		}
		address := c.Nodes[owner].RedisClusterAddr
		runPatterns(t, address, address, tag, orderPatterns, atomicityPatterns, watchPatterns)
	})
}

// The patterns demand nothing that Valkey does not do.
func TestRedisPatternsHoldInValkey(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	address := startValkey(t)
	runPatterns(t, address, address, "", orderPatterns, atomicityPatterns, watchPatterns)
}

// A cluster keeps its cluster version for a day after an upgrade. Order and atomicity must not wait for the new one.
func TestRedisPatternsHoldBeforeUpgradeIsFinished(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	nightlyOnly(t) // it compiles the last release with cluster version 4
	old := filepath.Join(t.TempDir(), "holdfast")
	build := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c",
		`cd ../.. && source scripts/release/releases.sh && build_release 0.7.0 "$0"`, old)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build release 0.7.0: %v\n%s", err, out)
	}
	current, err := cluster.Binary()
	must(t, err)

	c := start(t, withRedis(cluster.Options{Binary: old, Coordinators: 1, Nodes: 5, Partitions: 16}))
	for _, m := range c.Members() {
		m.Stop(time.Minute)
		m.Args[0] = current
		must(t, m.Start())
		waitForReplicas(t, c)
	}
	version := fmt.Sprintf(", cluster version %d, ", partition.OldestSupportedClusterVersion)
	waitForExitCode(t, c.Nodes, 0, []string{version}, "status")

	runPatterns(t, c.Nodes[0].RedisAddr, c.Nodes[1].RedisAddr, "", orderPatterns, atomicityPatterns)
}

// The flag gives up the order across slots, which saves the transactions across partitions, and nothing else.
func TestRedisPipelineOrderBySlot(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	c := start(t, withRedis(cluster.Options{Coordinators: 1, Partitions: 16, NodeFlags: []string{"--redis-pipeline-order=slot"}}))
	first := c.Nodes[0].RedisAddr
	second := c.Nodes[1].RedisAddr

	// These keys all have different slots.
	var sets [][]string
	for i := range 64 {
		sets = append(sets, []string{"SET", fmt.Sprint("cache:", i), "v"})
	}
	conn := dialCompared(t, first)
	conn.begin(sets...)
	conn.end(len(sets))
	metrics, err := c.Nodes[0].Metrics(t.Context())
	must(t, err)
	if got := metrics.Sum("holdfast_transactions_total"); got > 0 {
		t.Errorf("a pipeline of SETs took %v transactions across partitions, want none", got)
	}

	runPatterns(t, first, second, "{tag}", orderPatterns)
	runPatterns(t, first, second, "", atomicityPatterns, watchPatterns)
}

// begin sends a pipeline without waiting for its replies.
func (c comparedConn) begin(commands ...[]string) {
	c.t.Helper()
	for _, command := range commands {
		c.Send(command...)
	}
	must(c.t, c.Flush())
}

// end returns the next replies, none of which may be an error.
func (c comparedConn) end(count int) (replies []redistest.Reply) {
	c.t.Helper()
	for range count {
		r, err := c.Receive()
		must(c.t, err)
		if r.Code() != "" {
			c.t.Fatalf("got the reply %s", r)
		}
		replies = append(replies, r)
	}
	return replies
}

// race lets one client write new keys, and calls observe until it reports that all writes are visible. New keys spread
// the races over the partitions.
func race(writer comparedConn, prefix string, writes func(a, b string) [][]string, observe func(a, b string) (isDone bool)) {
	for i := range races {
		a, b := keysOfRace(prefix, i)
		commands := writes(a, b)
		writer.begin(commands...)

		// The limit is reached only if a write has failed, which its reply then shows.
		deadline := time.Now().Add(time.Minute)
		for isDone := false; !isDone && time.Now().Before(deadline); {
			isDone = observe(a, b)
		}
		writer.end(len(commands))
	}
}

func keysOfRace(prefix string, number int) (a, b string) {
	return fmt.Sprint(prefix, "a", number), fmt.Sprint(prefix, number, "b")
}

func setBoth(a, b string) [][]string { return [][]string{{"MSET", a, "1", b, "1"}} }

func dataPrecedesFlag(t *testing.T, writer, reader comparedConn, prefix string) {
	writes := func(data, flag string) [][]string {
		return [][]string{{"HSET", data, "field", "1"}, {"SET", flag, "1"}}
	}
	race(writer, prefix, writes, func(data, flag string) bool {
		isReady := reader.ask("GET", flag).Text == "1"
		if isReady && reader.ask("EXISTS", data).Int() == 0 {
			t.Fatalf("%s is visible before %s", flag, data)
		}
		return isReady
	})
}

func oneSeesTheOther(t *testing.T, first, second comparedConn, prefix string) {
	for i := range races {
		a, b := keysOfRace(prefix, i)
		first.begin([]string{"SET", a, "1"}, []string{"GET", b})
		second.begin([]string{"SET", b, "1"}, []string{"GET", a})

		firstRead := first.end(2)[1]
		secondRead := second.end(2)[1]
		if firstRead.IsNull && secondRead.IsNull {
			t.Fatalf("in race %d, neither client has seen the other's key", i)
		}
	}
}

func readsDoNotGoBack(t *testing.T, writer, reader comparedConn, prefix string) {
	race(writer, prefix, setBoth, func(a, b string) bool {
		values := reader.pipeline([]string{"GET", a}, []string{"GET", b})
		if !values[0].IsNull && values[1].IsNull {
			t.Fatalf("a GET has found %s, but the next one not %s, which was written with it", a, b)
		}
		return !values[0].IsNull
	})
}

func readsAreAtomic(t *testing.T, writer, reader comparedConn, prefix string) {
	race(writer, prefix, setBoth, func(a, b string) bool {
		if r := reader.ask("MGET", a, b); len(r.Items) != 2 || r.Items[0].IsNull != r.Items[1].IsNull {
			t.Fatalf("MGET %s %s: got %s, want both values or none", a, b, r)
		}
		count := reader.ask("EXISTS", a, b).Int()
		if count == 1 {
			t.Fatalf("EXISTS %s %s: got 1, want 0 or 2", a, b)
		}
		return count == 2
	})
}

func deletesAreAtomic(t *testing.T, first, second comparedConn, prefix string) {
	for i := range races {
		a, b := keysOfRace(prefix, i)
		first.pipeline(setBoth(a, b)...)
		first.begin([]string{"DEL", a, b})
		second.begin([]string{"DEL", b, a})

		counts := []int{first.end(1)[0].Int(), second.end(1)[0].Int()}
		if slices.Min(counts) != 0 || slices.Max(counts) != 2 {
			t.Fatalf("in race %d, the DELs returned %v, want 2 and 0", i, counts)
		}
	}
}

func failedScriptCounts(t *testing.T, client, _ comparedConn, prefix string) {
	const script = `
		if redis.call('INCR', KEYS[2]) > 3 then return redis.error_reply('LOCKED too many attempts') end
		if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('WRONG code') end
		return 'welcome'`
	client.ask("SET", prefix+"code", "4")

	var got []string
	for guess := range 5 {
		got = append(got, client.ask("EVAL", script, "2", prefix+"code", prefix+"attempts", strconv.Itoa(guess)).Code())
	}

	if want := []string{"WRONG", "WRONG", "WRONG", "LOCKED", "LOCKED"}; !slices.Equal(got, want) {
		t.Errorf("five guesses got the errors %q, want %q", got, want)
	}
}

func watchNoticesPassingValue(t *testing.T, watcher, holder comparedConn, prefix string) {
	for i := range 20 {
		lock, stock := keysOfRace(prefix, i)
		watcher.ask("WATCH", lock)

		// In a pipeline, both commands share a commit that leaves the key as it was.
		if i%2 == 0 {
			holder.pipeline([]string{"SET", lock, "held"}, []string{"DEL", lock})
		} else {
			holder.ask("SET", lock, "held")
			holder.ask("DEL", lock)
		}

		if r := watcher.pipeline([]string{"MULTI"}, []string{"SET", stock, "1"}, []string{"EXEC"})[2]; !r.IsNull {
			t.Fatalf("in race %d, EXEC returned %s, want null", i, r)
		}
	}
}
