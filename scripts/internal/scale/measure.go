// Package scale measures clusters on the rented machines of package machine: the throughput as nodes are added,
// the latency across zones, and transactions that contend for a key. It has the tables and the plot of make scale.
// scripts/compare uses it. docs/reference/benchmarks.md explains the method.
package scale

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	zones     = 3
	keys      = 5_000
	valueSize = 100

	// With these two, waits limit the rate of transactions, and CPU time does not. A CPU-bound rate without
	// contention would make the rate with contention look better.
	contentionRoundTrip   = 20 * time.Millisecond
	contentionConnections = 24
)

// The workloads of each part, by their names in package speed. Reads come first, so that no flush disturbs them.
var (
	nodesWorkloads = []string{"get", "put"}
	zonesWorkloads = []string{"get", "txn-get", "put", "txn"}
	// contentionWorkloads has pairs: a workload without contention, and the same with it.
	contentionWorkloads = []string{
		"txn-own", "txn-shared", "txn-keyed-own", "txn-keyed-shared", "multi-own", "multi-shared", "hash-own", "hash-shared", "script-own", "script-shared",
	}
	clientsWorkloads = []string{"hash-shared", "multi-50"}
)

// clientCounts has the numbers of connections for clientsWorkloads.
var clientCounts = []int{8, 16, 256}

// Method has the sizes of a measurement. Its fields are flags.
type Method struct {
	Runs        int           `default:"5" help:"Runs of each measurement, each with a new cluster."`
	Nodes       []int         `default:"3,6,12" help:"Numbers of nodes, in ascending order."`
	CPU         float64       `default:"0.04" help:"Share of one core for each node. All nodes together should have at most a quarter of this machine."`
	Connections int           `default:"48" help:"Requests at a time, for each node."`
	Duration    time.Duration `default:"3s" help:"How long a rate is measured. A latency takes a third of that."`
	RoundTrip   time.Duration `default:"2ms" help:"Round trip between zones."`
}

// Validate checks the flags.
func (m *Method) Validate() error {
	if len(m.Nodes) < 2 || !slices.IsSorted(m.Nodes) || m.Nodes[0] < zones || m.Nodes[0] == slices.Max(m.Nodes) {
		return errors.New("nodes: want at least two numbers from 3 on, in ascending order")
	}
	if min(m.Runs, m.Connections) < 1 || m.CPU < 0.025 || m.Duration < time.Second || m.RoundTrip <= 0 {
		return errors.New("want at least 1 run, 1 connection, a CPU share of 0.025, a duration of 1s, and a round trip above 0")
	}
	return nil
}

// setup is a cluster and its load.
type setup struct {
	store       Store
	nodes       int
	spec        machine.Spec
	workloads   []string
	connections int
	duration    time.Duration
	// isSerial sends one request at a time, to each node in turn. So a node that responds sooner gets no more
	// requests than the others.
	isSerial bool
}

// MeasureNodes measures the throughput of each store with each number of nodes.
func (r *Report) MeasureNodes(ctx context.Context, dir string) (err error) {
	spec := machine.Rented
	spec.CPU = r.CPU
	var setups []setup
	for _, store := range r.Stores {
		for _, nodes := range r.Nodes {
			setups = append(setups, setup{
				store:       store,
				nodes:       nodes,
				spec:        spec,
				workloads:   nodesWorkloads,
				connections: nodes * r.Connections,
				duration:    r.Duration,
			})
		}
	}
	r.byNodes, err = r.measure(ctx, dir, setups)
	return err
}

// MeasureZones measures the latency of each store, with one node in each zone.
func (r *Report) MeasureZones(ctx context.Context, dir string) (err error) {
	spec := machine.Rented
	spec.RoundTrip = r.RoundTrip
	var setups []setup
	for _, store := range r.Stores {
		setups = append(setups, setup{
			store:       store,
			nodes:       zones,
			spec:        spec,
			workloads:   zonesWorkloads,
			connections: zones,
			duration:    r.Duration / 3,
			isSerial:    true,
		})
	}
	r.acrossZones, err = r.measure(ctx, dir, setups)
	return err
}

// MeasureContention measures Holdfast's transactions with and without a shared counter. etcd has no increment.
func (r *Report) MeasureContention(ctx context.Context, dir string) (err error) {
	spec := machine.Rented
	spec.RoundTrip = contentionRoundTrip
	spec.Memory = 1 << 30 // a smaller node runs no scripts
	r.contended, err = r.measure(ctx, dir, []setup{
		{store: r.Stores[0], nodes: zones, spec: spec, workloads: contentionWorkloads, connections: contentionConnections, duration: r.Duration},
	})
	return err
}

// MeasureClients measures contended transactions with few and with many clients.
func (r *Report) MeasureClients(ctx context.Context, dir string) (err error) {
	spec := machine.Rented
	spec.RoundTrip = r.RoundTrip
	r.byClients = map[int]samples{}
	for _, clients := range clientCounts {
		s := setup{store: r.Stores[0], nodes: zones, spec: spec, workloads: clientsWorkloads, connections: clients, duration: 2 * r.Duration}
		if r.byClients[clients], err = r.measure(ctx, dir, []setup{s}); err != nil {
			return err
		}
	}
	return nil
}

// measure runs one cluster at a time. Each run has a new order, so the host's changes of speed hit all alike.
func (m *Method) measure(ctx context.Context, dir string, setups []setup) (samples, error) {
	all := samples{}
	for run := range m.Runs {
		fmt.Fprintf(os.Stderr, "run %d of %d\n", run+1, m.Runs)
		for _, i := range rand.Perm(len(setups)) {
			s := &setups[i]
			if err := s.run(ctx, dir, all); err != nil {
				return nil, fmt.Errorf("%s with %d nodes: %w", s.store.Name, s.nodes, err)
			}
		}
	}
	return all, nil
}

// run starts a new cluster, and adds a sample of each workload.
func (s *setup) run(ctx context.Context, parent string, into samples) error {
	dir, err := os.MkdirTemp(parent, fmt.Sprintf("%s-%d-", s.store.Name, s.nodes))
	if err != nil {
		return err
	}
	c, err := s.store.New(dir, s.spec, s.nodes)
	if err != nil {
		return err
	}
	defer c.Close()
	data := &speed.Method{Connections: s.connections, Keys: keys, ValueSize: valueSize}
	if err := c.Machines.WithoutLimits(func() error { return prepare(ctx, c, data) }); err != nil {
		return err
	}
	before, err := c.Term(ctx)
	if err != nil {
		return err
	}
	for _, name := range s.workloads {
		one, err := s.sample(ctx, c, data, name)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		after, err := c.Term(ctx)
		if err != nil {
			return err
		}
		one.changes = after - before
		before = after
		fmt.Fprintf(os.Stderr, "  %-8s %2d nodes  %-12s %v\n", s.store.Name, s.nodes, name, one)
		key := subject{s.store.Name, s.nodes, name}
		into[key] = append(into[key], one)
	}
	return nil
}

// prepare starts and fills a cluster. It retries the fill, which fails if a busy host makes a replica fall behind.
func prepare(ctx context.Context, c *Cluster, data *speed.Method) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.Ready(ctx); err != nil {
		return err
	}
	if err := wait.Until(ctx, "the keys are written", func(ctx context.Context) error { return data.Fill(ctx, c.System) }); err != nil {
		return err
	}
	return c.Ready(ctx)
}

// sample measures a workload, after a warm-up that opens the connections.
func (s *setup) sample(ctx context.Context, c *Cluster, data *speed.Method, name string) (*sample, error) {
	w, err := speed.FindWorkload(name)
	if err != nil {
		return nil, err
	}
	clients, err := data.Connect(ctx, c.System, w)
	if err != nil {
		return nil, err
	}
	defer clients.Close()
	calls := clients.Calls
	if s.isSerial {
		calls = []load.Call{func(ctx context.Context, n int) error { return clients.Calls[n%len(clients.Calls)](ctx, n) }}
	}
	if _, err := load.RepeatDespiteErrors(ctx, load.Pace{Duration: s.duration / 10}, calls); err != nil {
		return nil, err
	}
	return observe(ctx, c, s.duration, calls)
}

func observe(ctx context.Context, c *Cluster, d time.Duration, calls []load.Call) (*sample, error) {
	forgivenBefore := c.Machines.ForgivenCPU()
	one := new(sample)
	cpu, err := bench.CPUDuring(func() []*cluster.Process { return c.Nodes }, func() (err error) {
		one.Result, err = load.RepeatDespiteErrors(ctx, load.Pace{Duration: d}, calls)
		return err
	})
	if err != nil {
		return nil, err
	}
	if one.Operations() == 0 {
		return nil, fmt.Errorf("no request succeeded: %v", one.Errors)
	}
	nodeSeconds := one.Elapsed.Seconds() * float64(len(c.Nodes))
	one.cpu = cpu.Seconds() / nodeSeconds
	one.forgiven = (c.Machines.ForgivenCPU() - forgivenBefore).Seconds() / nodeSeconds
	return one, nil
}
