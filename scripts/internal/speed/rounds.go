package speed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Method has the sizes of a measurement. Its fields are flags.
type Method struct {
	Connections int           `default:"64" help:"Requests or pipelines at a time, for each system."`
	Keys        int           `default:"100000" help:"Number of different keys."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Rounds      int           `default:"8" help:"Rounds of each measurement. Four times as many halve the spread."`
	Duration    time.Duration `default:"${round=400ms}" help:"Duration of a round, for each system in it."`

	agingWrites int // the random writes after the fill; 0: half of Keys
}

// Validate checks the flags.
func (m *Method) Validate() error {
	if min(m.Connections, m.Keys, m.ValueSize) < 1 || m.Rounds < 2 || m.Duration < 10*time.Millisecond {
		return errors.New("want at least 1 connection, 1 key, 1 byte in a value, 2 rounds, and a duration of 10ms")
	}
	return nil
}

// keys returns all keys. Each has 12 bytes.
func (m *Method) keys() []string {
	keys := make([]string, m.Keys)
	for i := range keys {
		keys[i] = "key" + strconv.Itoa(1e8+i)
	}
	return keys
}

// value returns the value of all keys.
func (m *Method) value() []byte {
	random := rand.New(rand.NewPCG(1, 2))
	value := make([]byte, m.ValueSize)
	for i := range value {
		value[i] = 'a' + byte(random.IntN(26))
	}
	return value
}

// Trial is a workload on a system, with its results.
type Trial struct {
	System   *System
	Workload Workload

	rounds      []sample
	latencies   load.Latencies
	memory      int64    // the most anonymous memory of all processes at the end of a round
	counters    counters // the increase during all rounds
	isDisturbed bool     // a primary or an in-sync set has changed

	clients *Clients
	epochs  uint64
}

// Trials returns a trial of the workload for each system.
func Trials(w Workload, systems ...*System) (trials []*Trial) {
	for _, s := range systems {
		trials = append(trials, &Trial{System: s, Workload: w})
	}
	return trials
}

// Together loads all systems at the same time, so that a change of the machine's speed hits all alike. Only their
// CPU times can be compared: the scheduler decides their rates.
func (m *Method) Together(ctx context.Context, trials []*Trial) error {
	return m.measure(ctx, trials, len(trials))
}

// InTurn loads one system at a time, in a new order in each round.
func (m *Method) InTurn(ctx context.Context, trials []*Trial) error { return m.measure(ctx, trials, 1) }

func (m *Method) measure(ctx context.Context, trials []*Trial, atOnce int) error {
	fmt.Fprintln(os.Stderr, "measuring", trials[len(trials)-1].Workload.Title)
	// If one cluster of Holdfast needs other data, all get new data, so that they have the same history.
	stale := slices.DeleteFunc(slices.Clone(trials), func(t *Trial) bool {
		return t.System.filled == t.Workload.aging()
	})
	if slices.ContainsFunc(stale, func(t *Trial) bool { return t.System.cluster != nil }) {
		stale = trials
	}
	if err := forEach(ctx, stale, 1, m.prepare); err != nil {
		return err
	}
	defer func() {
		for _, t := range trials {
			if t.clients != nil {
				t.clients.Close()
			}
		}
	}()
	if err := forEach(ctx, trials, atOnce, m.begin); err != nil {
		return err
	}
	round := func(ctx context.Context, t *Trial) error {
		return t.addRound(ctx, m.Duration*time.Duration(atOnce))
	}
	for range m.Rounds {
		if err := forEach(ctx, trials, atOnce, round); err != nil {
			return err
		}
	}
	return forEach(ctx, trials, atOnce, func(ctx context.Context, t *Trial) error {
		epochs, err := t.System.waitInSync(ctx)
		t.isDisturbed = epochs != t.epochs
		return errors.Join(err, t.System.addCounters(ctx, &t.counters, 1))
	})
}

// forEach calls do for the trials in a random order.
func forEach(ctx context.Context, trials []*Trial, atOnce int, do func(context.Context, *Trial) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, i := range rand.Perm(len(trials)) {
		group.Go(func() error {
			if err := do(ctx, trials[i]); err != nil {
				return fmt.Errorf("%s, %s: %w", trials[i].System.Name, trials[i].Workload.Title, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// prepare writes each key once, in a random order, and then random keys. With the default sizes, the
// memtables are then as full as under a lasting load, so each further write causes its share of flushes.
func (m *Method) prepare(ctx context.Context, t *Trial) error {
	s := t.System
	if _, err := s.waitInSync(ctx); err != nil {
		return err
	}
	routes, err := s.routes(ctx, t.Workload.fill(), m.keys())
	if err != nil {
		return err
	}
	for _, r := range routes {
		order := rand.Perm(len(r.keys))
		var taken atomic.Int64
		next := func() string { return r.keys[order[int(taken.Add(1))%len(order)]] }
		if err := m.write(ctx, s, t.Workload.fill(), []route{r}, func([]string) func() string { return next }, len(order)); err != nil {
			return fmt.Errorf("fill: %w", err)
		}
	}
	s.filled = t.Workload.aging()
	if routes, err = s.routes(ctx, s.filled, m.keys()); err != nil {
		return err
	}
	return m.write(ctx, s, s.filled, routes, atRandom, cmp.Or(m.agingWrites, m.Keys/2))
}

// Fill writes all keys, and waits for the flushes that are due then.
func (m *Method) Fill(ctx context.Context, s *System) error {
	if err := m.prepare(ctx, &Trial{System: s}); err != nil {
		return err
	}
	_, err := s.finishFlushes(ctx)
	return err
}

// Connect returns a call for each connection. The calls use random keys, and are spread over the servers.
func (m *Method) Connect(ctx context.Context, s *System, w Workload) (*Clients, error) {
	routes, err := s.routes(ctx, w, m.keys())
	if err != nil {
		return nil, err
	}
	return s.connect(ctx, w, routes, m.Connections, atRandom, m.value())
}

// write writes at least count keys.
func (m *Method) write(ctx context.Context, s *System, w Workload, routes []route, choose chooser, count int) error {
	inFlight := min(200<<10/m.ValueSize, m.Keys/16) // more writes at once could fill the memtables
	connections := min(256, max(len(routes), inFlight/w.operations()))
	c, err := s.connect(ctx, w, routes, connections, choose, m.value())
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = s.repeat(ctx, w, load.Pace{Count: count/w.operations() + 1}, c.Calls)
	return err
}

// begin connects the clients, and warms the system up.
func (m *Method) begin(ctx context.Context, t *Trial) (err error) {
	s := t.System
	if t.epochs, err = s.waitInSync(ctx); err != nil {
		return err
	}
	if t.clients, err = m.Connect(ctx, s, t.Workload); err != nil {
		return err
	}

	if err := s.warmPageCache(); err != nil {
		return err
	}
	if _, err := t.drive(ctx, m.Duration); err != nil {
		return err
	}
	if _, err := s.finishFlushes(ctx); err != nil {
		return err
	}
	return s.addCounters(ctx, &t.counters, -1)
}

// drive runs one round.
func (t *Trial) drive(ctx context.Context, d time.Duration) (*load.Round, error) {
	return t.System.repeat(ctx, t.Workload, load.Pace{Duration: d}, t.clients.Calls)
}

func (t *Trial) addRound(ctx context.Context, d time.Duration) error {
	s := t.System
	before, err := bench.CPUTime(s.Processes)
	if err != nil {
		return err
	}
	var round *load.Round
	cpu, err := bench.CPUDuring(s.Processes, func() (err error) {
		round, err = t.drive(ctx, d)
		return err
	})
	if err != nil {
		return err
	}

	var memory int64
	for _, p := range s.Processes {
		_, anonymous, err := p.MemoryByKind()
		if err != nil {
			return err
		}
		memory += anonymous
	}

	one := sample{float64(round.Operations()) * float64(t.Workload.operations()), round.Elapsed.Seconds(), cpu.Seconds()}
	if !t.Workload.IsRead && s.cluster != nil {
		after, err := s.finishFlushes(ctx)
		if err != nil {
			return err
		}
		one = one.extendedTo((after - before).Seconds())
	}
	t.rounds = append(t.rounds, one)
	t.latencies.Merge(&round.All)
	t.memory = max(t.memory, memory)
	return nil
}
