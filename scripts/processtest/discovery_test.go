package processtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// servicePrefix is where the recipe "Service discovery" registers instances.
const servicePrefix = "services/{api}/"

// waitFor repeats a command until it prints the output.
func (s *shell) waitFor(command string, output ...string) {
	s.t.Helper()
	c := shownCommand{text: command, want: output}
	waitUntil(s.t, time.Minute, "$ "+command, func() error { return c.verify(s.run(c)) })
}

// An instance registers again after it has expired. A consumer learns of both changes, but of no renewal.
func TestDiscoveryRecipeRegistersAgain(t *testing.T) {
	t.Parallel()
	worker := startWorker(t, start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}).Nodes[0])
	const events = `echo $(grep -oE '"(synced|put|delete|expired)"' events | tr -d '"')`

	worker.want("follow > events &")
	worker.waitFor(events, "synced")

	worker.want("keep_alive i-7 10.0.0.7:80 > /dev/null & instance=$!")
	worker.waitFor(events, "synced put")

	// The instance hangs. One more renewal shortens the wait for its expiry.
	worker.want("kill -STOP $instance; announce i-7 10.0.0.7:80 1s", `{"succeeded":true,...}`)
	worker.waitFor(events, "synced put delete expired")

	worker.want("kill -CONT $instance")
	worker.waitFor(events, "synced put delete expired put")
	worker.want("holdfast get '"+servicePrefix+"i-7'", "10.0.0.7:80")
}

// No live instance disappears when the primary of its service crashes or hangs, or when all servers restart in turn.
func TestDiscoveryRecipeKeepsLiveInstances(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 4})
	user := newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...)
	primary := func() *cluster.Member {
		at, err := user.Locate(t.Context(), servicePrefix)
		must(t, err)
		return c.Member(string(at.Primary))
	}

	// Each instance prefers another node, so every fault also takes away the first server of one of them.
	var instances []*shell
	for i := range c.Nodes {
		s := startWorker(t, slices.Concat(c.Nodes[i:], c.Nodes[:i])...)
		s.want(fmt.Sprintf("unset HOLDFAST_TIMEOUT; keep_alive i-%d 10.0.0.%[1]d:80 > responses &", i))
		s.waitFor("head -1 responses", `{"succeeded":false,...}`)
		instances = append(instances, s)
	}
	const newcomer = servicePrefix + "new"
	firstChange := followService(t, user, newcomer)

	crashed := primary()
	must(t, crashed.Kill())
	waitForRenewals(t, instances)
	must(t, crashed.Start())
	waitForReplicas(t, c)

	paused := primary()
	must(t, paused.Pause())
	waitForRenewals(t, instances)
	must(t, paused.Resume())
	waitForReplicas(t, c)

	for _, m := range c.Members() {
		must(t, m.Terminate(t.Context()), m.Start())
		waitUntilReady(t, m)
		waitForReplicas(t, c)
	}
	waitForRenewals(t, instances)

	// An instance that had expired would have registered a second time.
	for _, s := range instances {
		s.want(`grep -c '"succeeded":false' responses`, "1")
	}

	// The consumer has received neither a deletion nor a renewal, so its first change is a new instance.
	instances[0].want("announce new 10.0.0.9:80", `{"succeeded":false,...}`)
	if got := firstChange(); got.Key != newcomer {
		t.Errorf("the consumer's first change is a %v of %s, want the arrival of %s", got.Kind, got.Key, newcomer)
	}
}

// waitForRenewals waits until each instance has renewed its key once more.
func waitForRenewals(t *testing.T, instances []*shell) {
	t.Helper()
	const count = `grep -c '"succeeded":true' responses`
	var before []string
	for _, s := range instances {
		before = append(before, strings.TrimSpace(s.run(shownCommand{text: count})))
	}
	for i, s := range instances {
		s.waitFor("(( $("+count+") > "+before[i]+" )) && echo renewed || cat responses", "renewed")
	}
}

// followService starts a consumer. It returns a function that waits for the consumer's first change, which may be
// the key of a newcomer among the contents that follow a resync.
func followService(t *testing.T, user *client.Client, newcomer string) (firstChange func() client.Event) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	began := make(chan struct{})
	done := make(chan struct{})
	t.Cleanup(func() {
		cancel()
		<-done
	})

	var event client.Event
	var err error
	go func() {
		defer close(done)
		begin := sync.OnceFunc(func() { close(began) })
		defer begin()
		for event, err = range user.Watch(ctx, servicePrefix, client.WithInitial(), client.IgnoreTTL()) {
			if event.Kind == client.EventSynced {
				begin()
			}
			if event.Kind == client.EventPut || event.Kind == client.EventDelete || event.Key == newcomer {
				return
			}
		}
	}()

	<-began
	return func() client.Event {
		t.Helper()
		<-done
		must(t, err)
		return event
	}
}
