package speed

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

// stage is work of a node that a fixed number of goroutines does, or that one lock guards.
type stage struct {
	name string
	// A stack belongs to the stage if it has these functions, the innermost first.
	functions []string
	// except matches the stacks whose CPU time does not count. Their goroutines count.
	except *regexp.Regexp
	// perPeer is the number of data connections with each other node, if each has a goroutine of the stage.
	perPeer int
	isLock  bool
}

var stages = []stage{
	{name: "executor", functions: []string{"(*Executor).Run"}},
	{name: "flush worker", functions: []string{"(*flushWorkers).work"}},
	{name: "flusher", functions: []string{"(*flusher).run"}},
	{name: "WAL writer", functions: []string{"(*walWriter).run"}},
	{name: "the same, without its yields and syncs", functions: []string{"(*walWriter).run"}, except: regexp.MustCompile(`storage\.gather|\(\*File\)\.Sync`)},
	{name: "reader of an accepted connection", functions: []string{"(*conn).readFrames", "(*listener)"}, perPeer: 1},
	{name: "reader of a dialed connection", functions: []string{"(*conn).readFrames", "(*link)"}, perPeer: 1},
	{name: "writer of a connection", functions: []string{"(*conn).writeQueued"}, perPeer: 2},
	// A lock is charged with all work of its type, also the work outside the lock.
	{name: "lock of the history", functions: []string{"history.(*Log)"}, isLock: true},
	{name: "lock of the WAL's retention", functions: []string{"(*retention)"}, isLock: true},
	{name: "lock of the request IDs", functions: []string{"(*requestIDs)"}, isLock: true},
	{name: "locks of the memory budgets", functions: []string{"(*Budget)"}, isLock: true},
}

func (s *stage) has(stack string) bool {
	for _, function := range s.functions {
		var found bool
		if _, stack, found = strings.Cut(stack, function); !found {
			return false
		}
	}
	return true
}

// sum adds up the values of the stage's stacks. except may be nil.
func (s *stage) sum(p profile, except *regexp.Regexp) (sum float64) {
	for stack, value := range p {
		if s.has(stack) && (except == nil || !except.MatchString(stack)) {
			sum += value
		}
	}
	return sum
}

// profile has a value for each stack: its CPU time, or its number of goroutines.
type profile map[string]float64

// StageProfile is what the nodes of a cluster did during a workload.
type StageProfile struct {
	Title             string
	nodes, partitions int
	cpu               profile // of all nodes
	goroutines        profile // of one node
}

// busyTime returns the CPU time without that of Go's scheduler. With more processors than cores, the scheduler spins, and
// would make all shares look smaller.
func (p *StageProfile) busyTime() (sum float64) {
	for stack, value := range p.cpu {
		if !strings.Contains(stack, "runtime.schedule\n") {
			sum += value
		}
	}
	return sum
}

// share returns the share of the CPU time that one goroutine of a stage takes if the load is even, and the number of
// those goroutines. That number is 0 if the build does not have the stage.
func (p *StageProfile) share(s *stage) (share float64, goroutines int) {
	switch {
	case s.isLock:
		goroutines = 1
	case s.perPeer > 0:
		goroutines = s.perPeer * (p.nodes - 1)
	default:
		goroutines = min(int(s.sum(p.goroutines, nil)), p.partitions) // one goroutine at a time works on a partition
	}
	return s.sum(p.cpu, s.except) / p.busyTime() / float64(max(1, goroutines)), goroutines
}

// StageTable has a row for each stage, and a column for each profile.
func StageTable(profiles []*StageProfile) string {
	rows := results.Table{{"stage"}}
	samples := []string{"CPU time in the profiles"}
	for _, p := range profiles {
		rows[0] = append(rows[0], p.Title)
		samples = append(samples, fmt.Sprintf("%.1f s", p.busyTime()/1000))
	}
	for i := range stages {
		row := []string{stages[i].name}
		for _, p := range profiles {
			switch share, goroutines := p.share(&stages[i]); goroutines {
			case 0:
				row = append(row, "")
			case 1:
				row = append(row, fmt.Sprintf("%.1f %%", 100*share))
			default:
				row = append(row, fmt.Sprintf("%d × %.1f %%", goroutines, 100*share))
			}
		}
		rows = append(rows, row)
	}
	return append(rows, samples).String()
}

// ProfileStages profiles the nodes of a filled system under a workload, for m.Duration. The profiles stay in dir.
func (m *Method) ProfileStages(ctx context.Context, s *System, w Workload, dir string) (*StageProfile, error) {
	clients, err := m.Connect(ctx, s, w)
	if err != nil {
		return nil, err
	}
	defer clients.Close()
	nodes := s.cluster.Nodes
	files := make([]string, len(nodes))
	send := func(ctx context.Context) error {
		_, err := s.repeat(ctx, w, load.Pace{Duration: time.Hour}, clients.Calls)
		return err
	}
	if err := bench.Beside(ctx, send, func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for i, n := range nodes {
			files[i] = filepath.Join(dir, n.Name+".pprof")
			group.Go(func() error {
				return saveProfile(ctx, n, fmt.Sprintf("profile?seconds=%.0f", m.Duration.Seconds()), files[i])
			})
		}
		return group.Wait()
	}); err != nil {
		return nil, err
	}
	p := &StageProfile{nodes: len(nodes), partitions: s.cluster.Options.Partitions}
	if p.cpu, err = readProfile(ctx, append([]string{"-unit=ms"}, files...)...); err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "goroutines.pprof")
	if err := saveProfile(ctx, nodes[0], "goroutine", file); err != nil {
		return nil, err
	}
	p.goroutines, err = readProfile(ctx, file)
	return p, err
}

func saveProfile(ctx context.Context, node *cluster.Member, name, file string) error {
	response, err := node.Do(ctx, http.MethodGet, "/v1/debug/pprof/"+name, "")
	if err != nil {
		return err
	}
	if response.Status != http.StatusOK {
		return fmt.Errorf("%s: %s: %d %.200s", node.Name, name, response.Status, response.Body)
	}
	return os.WriteFile(file, []byte(response.Body), 0o600)
}

// readProfile merges the profiles in the arguments.
func readProfile(ctx context.Context, arguments ...string) (profile, error) {
	command := exec.CommandContext(ctx, "go", append([]string{"tool", "pprof", "-traces"}, arguments...)...)
	command.Stderr = os.Stderr
	out, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("go tool pprof: %w", err)
	}
	return parseTraces(string(out))
}

// traceSeparator is the line before each stack in the output of pprof -traces.
var traceSeparator = regexp.MustCompile(`(?m)^-+\+-+\n`)

func parseTraces(text string) (profile, error) {
	p := profile{}
	for _, trace := range traceSeparator.Split(text, -1)[1:] {
		if trace == "" {
			continue
		}
		first, stack, _ := strings.Cut(strings.TrimLeft(trace, " "), " ")
		value, err := strconv.ParseFloat(strings.TrimSuffix(first, "ms"), 64)
		if err != nil {
			return nil, fmt.Errorf("a stack of go tool pprof does not begin with its value: %w", err)
		}
		p[stack] += value
	}
	if len(p) == 0 {
		return nil, errors.New("the profile has no samples")
	}
	return p, nil
}
