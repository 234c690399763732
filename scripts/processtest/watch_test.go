package processtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
)

// A client that watches keys gets every value once and in order while nodes are killed, and a mirror ends with
// the newest ones.
func TestWatchesSurviveKills(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 16})
	watchDuring(t, newClient(t, client.Config{RoundRobin: true}, c.Nodes...), func() {
		for _, n := range c.Nodes {
			must(t, n.Kill(), n.Start())
			waitForReplicas(t, c)
		}
	})
}

// browsers.md recommends drained nodes for large crowds. Such a node gets no copies when it joins, stays drained, and
// its watches miss nothing in a rolling restart and a crash.
func TestDrainedNodeServesWatches(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 16})
	storing := slices.Clone(c.Nodes)
	mustRun(t, storing, "moves", "pause")
	drained, err := c.Join()
	must(t, err)
	waitUntilReady(t, drained)
	mustRun(t, storing, "drain", drained.Name)
	mustRun(t, storing, "moves", "resume")

	watchDuring(t, newClient(t, client.Config{Timeout: time.Minute}, drained), func() {
		for _, n := range c.Nodes {
			must(t, n.Terminate(t.Context()), n.Start())
			waitUntilReady(t, n)
			waitForReplicas(t, c)
		}
		must(t, drained.Kill(), drained.Start())
	})

	waitForExitCode(t, storing, 0, []string{"Healthy"}, "status")
	if log := drained.LogTail(1000); strings.Contains(log, "copying replica") {
		t.Errorf("the drained node has received a copy:\n%s", log)
	}
}

// watchDuring writes keys during some faults, and checks what a watch and a mirror of the same client show.
func watchDuring(t *testing.T, user *client.Client, faults func()) {
	t.Helper()
	const keys, values = 8, 300
	mirror, err := user.Mirror(t.Context(), "watched-")
	must(t, err)
	defer mirror.Close()

	synced := make(chan struct{})
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() {
		last := map[string]int{}
		complete := 0
		resyncs := 0
		for e, err := range user.Watch(t.Context(), "watched-", client.WithInitial(), client.WithValues()) {
			if err != nil {
				t.Errorf("the watch ended: %v", err)
				return
			}

			value, _ := strconv.Atoi(string(e.Value))
			switch e.Kind {
			case client.EventSynced:
				if resyncs == 0 {
					close(synced)
				}
			case client.EventResync:
				resyncs++
				last = map[string]int{}
				complete = 0
			case client.EventPut:
				if value != last[e.Key]+1 && (resyncs == 0 || last[e.Key] != 0) {
					t.Errorf("%s: got value %d after %d", e.Key, value, last[e.Key])
				}
			}

			if e.Kind == client.EventPut || e.Kind == client.EventItem {
				last[e.Key] = value
				if value == values {
					complete++
				}
			}
			if complete == keys {
				t.Logf("complete after %d resyncs", resyncs)
				return
			}
		}
	})
	<-synced

	var writers sync.WaitGroup
	for i := range keys {
		writers.Go(func() {
			pause := time.NewTicker(30 * time.Millisecond) // so that the writes continue during the faults
			defer pause.Stop()
			for n := range values {
				if _, err := user.Put(t.Context(), fmt.Sprintf("watched-%d", i), strconv.AppendInt(nil, int64(n+1), 10)); err != nil {
					t.Errorf("put: %v", err)
				}
				<-pause.C
			}
		})
	}

	faults()
	writers.Wait()

	waitUntil(t, 30*time.Second, "the mirror has the newest values", func() error {
		for i := range keys {
			if item, _ := mirror.View().Get(fmt.Sprintf("watched-%d", i)); string(item.Value) != strconv.Itoa(values) {
				return fmt.Errorf("%s has %q", item.Key, item.Value)
			}
		}
		return nil
	})
}

// n3 is cut off from its cluster, but not from the command and holdfast.js. Whether their watch is established, resumed
// or new there, they must report that they are behind, and get the change if they know another node.
func TestWatchersAtNodeThatIsCutOff(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	if _, err := exec.LookPath("node"); err != nil || os.Geteuid() != 0 {
		t.Skip("it needs root and node")
	}
	binary, err := cluster.Binary()
	must(t, err)

	links, err := network.New() // a process has only one, so the test is not parallel
	must(t, err)
	t.Cleanup(func() { must(t, links.Close()) })
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 8, Place: links.Place})
	mustRun(t, c.Nodes[:1], "put", "flags/a", "old")

	healthy := c.Nodes[0].URL()
	cutOff := c.Nodes[2].URL()
	relay := startRelay(t, strings.TrimPrefix(healthy, "http://"))
	relayed := "http://" + relay.address
	command := func(servers ...string) *cluster.Process {
		return startWatcher(t, binary, "watch", "--initial", "--values", "--prefix=flags/", "--server="+strings.Join(servers, ","))
	}
	script := func(servers ...string) *cluster.Process {
		return startWatcher(t, append([]string{"node", "testdata/web/follow.js"}, servers...)...)
	}

	commands := []*cluster.Process{command(cutOff), command(relayed, cutOff)} // they discover the other nodes
	scripts := []*cluster.Process{script(cutOff, healthy), script(relayed, cutOff, healthy)}
	lonely := script(cutOff)
	waitForOutput(t, "old", slices.Concat(commands, scripts, []*cluster.Process{lonely})...)

	for _, other := range []string{"c1", "n1", "n2"} {
		links.Cut("n3", other)
		links.Cut(other, "n3")
	}
	relay.close() // its watches resume at n3
	mustRun(t, c.Nodes[:1], "put", "--timeout=1m", "flags/a", "new")

	waitForOutput(t, "new", command(cutOff, healthy), script(cutOff, healthy))
	waitForOutput(t, "(?s)Changes may be delayed.*new.*up to date again", commands...)
	waitForOutput(t, "(?s)behind.*new", scripts...)
	waitForOutput(t, "behind", lonely)

	links.HealAll()
	waitForOutput(t, "(?s)behind.*new", lonely)
}

func startWatcher(t *testing.T, args ...string) *cluster.Process {
	t.Helper()
	p := &cluster.Process{Name: filepath.Base(args[0]), Args: args, Log: filepath.Join(t.TempDir(), "log")}
	must(t, p.Start())
	t.Cleanup(func() { p.Stop(time.Second) })
	return p
}

// waitForOutput waits until the output of each process matches a regular expression.
func waitForOutput(t *testing.T, pattern string, processes ...*cluster.Process) {
	t.Helper()
	for _, p := range processes {
		waitUntil(t, 2*time.Minute, fmt.Sprintf("%v prints %s", p.Args, pattern), func() error {
			if output := p.LogTail(100); !regexp.MustCompile(pattern).MatchString(output) {
				return fmt.Errorf("it has printed: %s", output)
			}
			return nil
		})
	}
}
