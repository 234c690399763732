package scale

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// cost is what a workload costs in one cluster.
type cost struct {
	workload speed.Workload
	nodes    int
	cluster  *Cluster
	calls    []load.Call

	cpu                 []float64 // the microseconds for a request, in each round
	requests, forwarded float64
}

// MeasureNodes returns a table of the CPU time of a request and the share that is forwarded, for each number of nodes.
// Unlike a rate, these figures do not require a machine for each node. The store must be Holdfast.
func (m *Method) MeasureNodes(ctx context.Context, dir string, store Store) (string, error) {
	var clusters []*Cluster
	for _, nodes := range m.Nodes {
		c, err := store.create(dir, nil, nodes)
		if err != nil {
			return "", err
		}
		defer c.Close()
		if err := c.prepare(ctx); err != nil {
			return "", fmt.Errorf("%d nodes: %w", nodes, err)
		}
		clusters = append(clusters, c)
	}

	// Reads come first, because a replica forwards the read of a key that was just written.
	var all []*cost
	for _, w := range []speed.Workload{{Title: "GET", IsRead: true}, {Title: "PUT"}} {
		costs, err := m.measureCosts(ctx, clusters, w)
		if err != nil {
			return "", fmt.Errorf("%s: %w", w.Title, err)
		}
		all = append(all, costs...)
	}

	text := m.nodesTable(all)
	for _, c := range clusters {
		warning, err := c.warning(ctx)
		if err != nil {
			return "", err
		}
		text += warning
	}
	return text, nil
}

// measureCosts loads one cluster at a time. Each round has a new order, so the host's changes of speed hit all alike.
func (m *Method) measureCosts(ctx context.Context, clusters []*Cluster, w speed.Workload) (costs []*cost, err error) {
	for _, isDirect := range []bool{false, true} {
		w.IsDirect = isDirect
		for i, c := range clusters {
			clients, err := dataset(m.Nodes[i]*m.Connections).Connect(ctx, c.System, w)
			if err != nil {
				return nil, err
			}
			defer clients.Close()
			if _, err := load.Repeat(ctx, load.Pace{Duration: m.Duration}, clients.Calls); err != nil {
				return nil, fmt.Errorf("warm-up of %d nodes: %w", m.Nodes[i], err)
			}
			costs = append(costs, &cost{workload: w, nodes: m.Nodes[i], cluster: c, calls: clients.Calls})
		}
	}

	for range m.Rounds {
		for _, i := range rand.Perm(len(costs)) {
			if err := costs[i].addRound(ctx, m.Duration); err != nil {
				return nil, fmt.Errorf("%d nodes: %w", costs[i].nodes, err)
			}
		}
	}
	return costs, nil
}

func (c *cost) addRound(ctx context.Context, d time.Duration) error {
	before, err := c.cluster.forwarded(ctx)
	if err != nil {
		return err
	}
	var round *load.Round
	cpu, err := bench.CPUDuring(c.cluster.System.Processes, func() (err error) {
		round, err = load.Repeat(ctx, load.Pace{Duration: d}, c.calls)
		return err
	})
	if err != nil {
		return err
	}
	after, err := c.cluster.forwarded(ctx)
	if err != nil {
		return err
	}

	requests := float64(round.Operations())
	c.cpu = append(c.cpu, float64(cpu.Microseconds())/requests)
	c.requests += requests
	c.forwarded += after - before
	return nil
}

// nodesTable takes the costs of GETs and then those of PUTs, each in the order of measureCosts.
func (m *Method) nodesTable(costs []*cost) string {
	table := results.Table{{"request", "nodes", "forwarded", "CPU"}}
	for i, c := range costs {
		var title string
		if i%len(m.Nodes) == 0 {
			title = c.workload.Title + " to any node"
			if c.workload.IsDirect {
				title = c.workload.Title + ", direct"
			}
		}
		share := fmt.Sprintf("%.0f %%", 100*c.forwarded/c.requests)
		table = append(table, []string{title, strconv.Itoa(c.nodes), share, medianAndRange(c.cpu, 0, " µs")})
	}
	text := fmt.Sprintf("%s\nCPU times are the median and the range of %d rounds, with %d concurrent requests for each node.",
		table, m.Rounds, m.Connections)

	// GETs to any node are a mix of forwarded and local ones, whereas all direct GETs are local.
	mixed := costs[len(m.Nodes)-1]
	direct := costs[2*len(m.Nodes)-1]
	if mixed.nodes > zones {
		excess := bench.Median(mixed.cpu)/bench.Median(direct.cpu) - 1
		text += fmt.Sprintf(" It follows that with %d nodes, a forwarded GET costs as much as %.1f local ones.",
			mixed.nodes, 1+excess*mixed.requests/mixed.forwarded)
	}
	return text + "\n"
}
