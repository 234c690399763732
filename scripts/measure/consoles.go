package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// consolesCommand compares the CPU time of requests with and without open consoles, in pairs of rounds on one
// cluster. Two clusters of the same binary differ by more than consoles cost.
type consolesCommand struct {
	Consoles    int           `default:"5" help:"Open consoles, spread over all nodes."`
	Pairs       int           `default:"10" help:"Pairs of rounds."`
	Duration    time.Duration `default:"3s" help:"Duration of a round."`
	Connections int           `default:"64" help:"Connections of the load."`
	bench.ClusterFlags
}

// viewPaths are the paths that the Overview, Partitions and Hot keys ask for every 10 s.
var viewPaths = [][]string{{"/v1/caller", "/v1/traffic"}, {"/v1/caller", "/v1/load"}, {"/v1/caller", "/v1/hot-keys", "/v1/load"}}

// Run prints a line for PUT and one for GET.
func (c *consolesCommand) Run(ctx context.Context) error {
	b := &bench.Requests{Keys: 20000, ValueSize: 100, Duration: c.Duration, WarmUp: 300 * time.Millisecond}
	return bench.WithSystems(ctx, []string{"holdfast"}, c.Options(3), nil, func(systems []*bench.System) error {
		if err := b.Fill(ctx, systems); err != nil {
			return err
		}
		fmt.Printf("CPU of all servers for a request, in %d pairs of rounds\n\n         without  %d consoles   median   lowest  highest\n", c.Pairs, c.Consoles)
		return systems[0].WhileResumed(ctx, func() error {
			return errors.Join(c.compare(ctx, b, systems[0], "put"), c.compare(ctx, b, systems[0], "get"))
		})
	})
}

// compare prints the line of an operation.
func (c *consolesCommand) compare(ctx context.Context, b *bench.Requests, s *bench.System, operation string) error {
	var cpu [2][]float64 // µs, without and with consoles
	var excess []float64 // percent
	for pair := range c.Pairs {
		for _, i := range []int{pair % 2, 1 - pair%2} { // the order alternates
			var f bench.Stats
			err := withConsoles(ctx, s.Targets, i*c.Consoles, func() error { return b.Measure(ctx, s, operation, c.Connections, &f) })
			if err != nil {
				return err
			}
			cpu[i] = append(cpu[i], float64(f.CPUEach().Nanoseconds())/1000)
		}
		excess = append(excess, 100*(cpu[1][pair]/cpu[0][pair]-1))
	}
	fmt.Printf("%-4s %8.1f µs %8.1f µs %+6.1f %% %+6.1f %% %+6.1f %%\n", operation, bench.Median(cpu[0]), bench.Median(cpu[1]),
		bench.Median(excess), slices.Min(excess), slices.Max(excess))
	return nil
}

// withConsoles calls do while n consoles send the requests that their pages send.
func withConsoles(ctx context.Context, targets []string, n int, do func() error) error {
	ctx, stop := context.WithCancel(ctx)
	errs := make([]error, n)
	var consoles sync.WaitGroup
	for i := range n {
		consoles.Go(func() { errs[i] = pollLikeConsole(ctx, targets[i%len(targets)], viewPaths[i%len(viewPaths)]) })
	}
	err := do()
	stop()
	consoles.Wait()
	return errors.Join(append(errs, err)...)
}

// pollLikeConsole asks for the status every second, and for the view's paths every 10 s, until ctx is done.
func pollLikeConsole(ctx context.Context, target string, view []string) error {
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for second := 0; ; second++ {
		paths := []string{"/v1/status"}
		if second%10 == 1 { // the warm-up is over
			paths = append(paths, view...)
		}
		for _, path := range paths {
			response, err := client.Get("http://" + target + path)
			if err != nil {
				return err
			}
			_, err = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			if err != nil || response.StatusCode != http.StatusOK {
				return errors.Join(fmt.Errorf("GET %s: %s", path, response.Status), err)
			}
		}
		if !wait.Sleep(ctx, time.Second) {
			return nil
		}
	}
}
