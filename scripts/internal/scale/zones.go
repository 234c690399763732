package scale

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

const (
	// requestsInRound gives each node the same number of requests.
	requestsInRound = 5 * zones
	// maxModelExcess is the factor by which CPU time may plausibly raise a latency above the sum of its waits.
	maxModelExcess = 2
)

// latencies contains the median of each run in milliseconds, by the name of a workload.
type latencies map[string][]float64

// probe sends the requests of one workload, one at a time.
type probe struct {
	workload string
	call     load.Call
	into     latencies
}

// MeasureZones returns a table of each store's latencies, with one node in each zone. The command replicator must run
// a Replicator, which is measured on the machines of the first store.
func (m *Method) MeasureZones(ctx context.Context, dir string, stores []Store, replicator []string) (string, error) {
	spec := machine.Rented
	spec.RoundTrip = m.RoundTrip
	floor := latencies{}
	byStore := make([]latencies, len(stores))
	for i := range byStore {
		byStore[i] = latencies{}
	}

	run := func(i int) (warning string, err error) {
		c, err := stores[i].create(dir, &spec, zones)
		if err != nil {
			return "", err
		}
		defer c.Close()
		if err := c.Machines.WithoutLimits(func() error { return c.prepare(ctx) }); err != nil {
			return "", err
		}

		var probes []probe
		for _, name := range []string{"get", "put", "txn"} {
			w, err := speed.FindWorkload(name)
			if err != nil {
				return "", err
			}
			clients, err := dataset(zones).Connect(ctx, c.System, w)
			if err != nil {
				return "", err
			}
			defer clients.Close()
			inTurn := func(ctx context.Context, n int) error { return clients.Calls[n%zones](ctx, n) }
			probes = append(probes, probe{name, inTurn, byStore[i]})
		}
		if i == 0 {
			var r replicators
			defer r.close()
			if err := r.start(ctx, dir, c.Machines.Machines(), replicator); err != nil {
				return "", err
			}
			probes = append(probes, probe{"get", r.get, floor}, probe{"put", r.put, floor})
		}

		if err := m.takeTurns(ctx, probes); err != nil {
			return "", err
		}
		return c.warning(ctx)
	}

	// A process can model only one network, so the clusters run one after the other, each time in a new order.
	var warnings string
	for range m.Runs {
		for _, i := range rand.Perm(len(stores)) {
			warning, err := run(i)
			if err != nil {
				return "", fmt.Errorf("%s: %w", stores[i].Name, err)
			}
			warnings += warning
		}
	}
	return m.zonesTable(stores, byStore, floor) + warnings, nil
}

// takeTurns adds a run to each probe. The rounds are short, so the host's changes of speed hit all probes alike.
func (m *Method) takeTurns(ctx context.Context, probes []probe) error {
	all := make([]load.Latencies, len(probes))
	for round := range 1 + m.Rounds {
		for i, p := range probes {
			r, err := load.Repeat(ctx, load.Pace{Count: requestsInRound}, []load.Call{p.call})
			if err != nil {
				return fmt.Errorf("%s: %w", p.workload, err)
			}
			if round > 0 { // the first round opens the connections
				all[i].Merge(&r.All)
			}
		}
	}

	for i, p := range probes {
		p.into[p.workload] = append(p.into[p.workload], all[i].Milliseconds(50))
	}
	return nil
}

func (l latencies) text(workload string) string { return medianAndRange(l[workload], 1, " ms") }

func (m *Method) zonesTable(stores []Store, byStore []latencies, floor latencies) string {
	table := results.Table{{"store", "GET", "PUT", "transaction of 2 PUTs", "transaction ÷ PUT"}}
	for i, l := range byStore {
		var ratios []float64
		for run, put := range l["put"] {
			ratios = append(ratios, l["txn"][run]/put)
		}
		table = append(table, []string{stores[i].Name, l.text("get"), l.text("put"), l.text("txn"), medianAndRange(ratios, 2, "")})
	}
	table = append(table, []string{"floor", floor.text("get"), floor.text("put"), "", ""})
	text := fmt.Sprintf("%s\nA round trip between zones takes %g ms. The table shows the p50 latency, as the median and the range of %d runs.\n",
		table, m.RoundTrip.Seconds()*1000, m.Runs)

	waits := (2*m.RoundTrip + machine.Rented.Latency).Seconds() * 1000
	if measured := bench.Median(floor["put"]); measured < waits || measured > maxModelExcess*waits {
		text += fmt.Sprintf("\n**Warning:** the floor does not match its modelled waits of %.1f ms. The host is busy, or the model is wrong.\n", waits)
	}
	return text
}
