package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// benchCommand measures all systems in one run, with the same load generator, in
// interleaved rounds. While it measures one system, the processes of the others are paused.
type benchCommand struct {
	Systems     []string `default:"holdfast,etcd,etcd-grpc,redis,handler" help:"Systems to measure: holdfast, secure (holdfast with certificates and access control), etcd (its HTTP gateway), etcd-grpc, redis, handler, or the path of another holdfast binary."`
	Operations  []string `default:"put,get" enum:"put,get,mix,connect" help:"Kinds of requests: put, get, mix, which is half of each, and connect, which is a get with a new HTTP connection."`
	Connections []int    `default:"1,64,256" help:"Numbers of requests at a time, spread over all servers. Each has a connection of its own, except with gRPC."`
	Rounds      int      `default:"3" help:"Rounds of each measurement."`
	Nodes       int      `default:"3" help:"Nodes of Holdfast."`
	bench.Requests
	bench.ClusterFlags
	peerFlags
}

// putCounters are the metrics of Holdfast that are printed for each PUT, if the nodes have them.
var putCounters = []struct {
	title, metric string
	labels        []string
}{
	{"WAL commits", "holdfast_storage_wal_commits_total", nil},
	{"executor steps", "holdfast_executor_steps_total", nil},
	{"frames", "holdfast_replication_frames_total", nil},
	{"messages", "holdfast_replication_messages_total", []string{"direction", "out"}},
	{"flushed keys", "holdfast_storage_flushed_keys_total", nil},
}

// result has the measurements of all rounds of one system.
type result struct {
	bench.Stats
	sent     int64              // requests, with those of the warm-ups; the next two fields are about all of them
	client   time.Duration      // CPU time of this process
	counters map[string]float64 // increase of putCounters, by title
}

// Run starts the systems, fills them, and prints a line for each measurement.
func (b *benchCommand) Run(ctx context.Context) error {
	return bench.WithSystems(ctx, b.Systems, b.Options(b.Nodes), b.peers(), func(systems []*bench.System) error {
		fmt.Printf("%d keys, values of %d bytes, %d rounds of %v\n\n", b.Keys, b.ValueSize, b.Rounds, b.Duration)
		fmt.Println("      at a                                   latency, ms  µs of a request     memory, MiB      etcd's gateway    bare handler")
		fmt.Println("      time  system     requests/s spread     p50     p99      CPU  client  resident anonymous    rate     p99    rate     CPU")
		if err := b.Fill(ctx, systems); err != nil {
			return err
		}
		for _, operation := range b.Operations {
			for _, connections := range b.Connections {
				if err := b.compare(ctx, systems, operation, connections); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// compare measures all systems at one operation and number of connections.
func (b *benchCommand) compare(ctx context.Context, systems []*bench.System, operation string, connections int) error {
	results := make([]*result, len(systems))
	byName := map[string]*result{}
	for i, s := range systems {
		results[i] = &result{counters: map[string]float64{}}
		byName[s.Name] = results[i]
	}
	for range b.Rounds {
		for i, s := range systems {
			if err := s.WhileResumed(ctx, func() error { return b.measure(ctx, s, operation, connections, results[i]) }); err != nil {
				return fmt.Errorf("%s, %s at %d connections: %w", s.Name, operation, connections, err)
			}
		}
	}
	for i, s := range systems {
		fmt.Printf("%-5s %4d  %-9s ", operation, connections, s.Name)
		results[i].print(byName["etcd"], byName["handler"])
	}
	fmt.Println()
	return nil
}

// measure adds a round to the result.
func (b *benchCommand) measure(ctx context.Context, s *bench.System, operation string, connections int, r *result) error {
	var counted []*cluster.Member
	if s.Cluster != nil && operation == "put" {
		counted = s.Cluster.Nodes
	}
	if err := r.addCounters(ctx, counted, -1); err != nil {
		return err
	}
	before, errBefore := cluster.CPUTime(os.Getpid())
	sent, err := b.Measure(ctx, s, operation, connections, &r.Stats)
	after, errAfter := cluster.CPUTime(os.Getpid())
	r.sent += sent
	r.client = r.client + after - before
	return errors.Join(err, errBefore, errAfter, r.addCounters(ctx, counted, 1))
}

// addCounters adds the nodes' counters with a sign.
func (r *result) addCounters(ctx context.Context, nodes []*cluster.Member, sign float64) error {
	for _, n := range nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return err
		}
		for _, c := range putCounters {
			if metrics[c.metric] != nil {
				r.counters[c.title] += sign * metrics.Sum(c.metric, c.labels...)
			}
		}
	}
	return nil
}

// print prints the stats, and their ratios to those of two systems, which are nil if they were not measured.
func (r *result) print(etcd, handler *result) {
	rate := r.MedianRate()
	p99 := r.Latencies.Milliseconds(99)
	fmt.Printf("%11.0f %5.0f%% %7.2f %7.2f %8.1f %7.1f %9d %9d", rate, (slices.Max(r.Rates)-slices.Min(r.Rates))/rate*100,
		r.Latencies.Milliseconds(50), p99, r.CPUEach().Seconds()*1e6, r.client.Seconds()*1e6/float64(r.sent), r.Memory>>20, r.Anonymous>>20)
	if etcd != nil {
		fmt.Printf(" %6.2fx %6.2fx", rate/etcd.MedianRate(), p99/etcd.Latencies.Milliseconds(99))
	} else {
		fmt.Printf("%16s", "")
	}
	if handler != nil {
		fmt.Printf(" %6.2fx %6.2fx", rate/handler.MedianRate(), r.CPUEach().Seconds()/handler.CPUEach().Seconds())
	}
	separator := "\n              all nodes, for each PUT: "
	for _, c := range putCounters {
		if count, exists := r.counters[c.title]; exists {
			fmt.Printf("%s%.2f %s", separator, count/float64(r.sent), c.title)
			separator = ", "
		}
	}
	fmt.Println()
}
