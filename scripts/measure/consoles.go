package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// consolesCommand compares the CPU time of requests with and without open consoles, in pairs of rounds on one
// cluster. Two clusters of the same binary differ by more than consoles cost.
type consolesCommand struct {
	Consoles     int    `default:"5" help:"Open consoles, spread over all nodes."`
	Build        string `default:"bin/holdfast" help:"The build to measure, as for the command builds."`
	Dir          string `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	speed.Method `set:"round=2s"`
}

// consoleView lists the paths that a view asks for, besides those that all views ask for.
type consoleView struct{ everySecond, everyTenSeconds []string }

// consoleViews are the Overview, Partitions and Hot keys.
var consoleViews = []consoleView{
	{everySecond: []string{"/v1/load"}, everyTenSeconds: []string{"/v1/traffic"}},
	{everySecond: []string{"/v1/load"}},
	{everyTenSeconds: []string{"/v1/hot-keys", "/v1/load"}},
}

// Run prints a table for PUT and one for GET.
func (c *consolesCommand) Run(ctx context.Context) error {
	builds := []speed.Build{{Name: "Holdfast", Spec: c.Build}}
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		return speed.WithBuilds(dir, builds, func(systems []*speed.System) error {
			if err := c.Fill(ctx, systems[0]); err != nil {
				return err
			}
			return errors.Join(c.compare(ctx, systems[0], "put"), c.compare(ctx, systems[0], "get"))
		})
	})
}

// compare prints the table of a workload.
func (c *consolesCommand) compare(ctx context.Context, s *speed.System, name string) error {
	workload, err := speed.FindWorkload(name)
	if err != nil {
		return err
	}
	clients, err := c.Connect(ctx, s, workload)
	if err != nil {
		return err
	}
	defer clients.Close()

	alone := &speed.Trial{System: s, Workload: workload, Driver: speed.Repeating(clients.Calls)}
	watched := &speed.Trial{System: s, Workload: workload}
	watched.Workload.Title += fmt.Sprintf(" with %d consoles", c.Consoles)
	watched.Driver = func(ctx context.Context, d time.Duration, measure speed.Meter) error {
		return withConsoles(ctx, s.HTTPAddresses(), c.Consoles, func() error { return alone.Driver(ctx, d, measure) })
	}

	trials := []*speed.Trial{alone, watched}
	if err := c.InTurn(ctx, trials); err != nil {
		return err
	}
	fmt.Println(speed.RateTable(trials) + speed.Warnings(trials))
	return nil
}

// withConsoles calls do while n consoles send the requests that their pages send.
func withConsoles(ctx context.Context, targets []string, n int, do func() error) error {
	ctx, stop := context.WithCancel(ctx)
	errs := make([]error, n)
	var consoles sync.WaitGroup
	for i := range n {
		consoles.Go(func() { errs[i] = pollLikeConsole(ctx, targets[i%len(targets)], consoleViews[i%len(consoleViews)]) })
	}
	err := do()
	stop()
	consoles.Wait()
	return errors.Join(append(errs, err)...)
}

// pollLikeConsole sends the requests of a view until ctx is done.
func pollLikeConsole(ctx context.Context, target string, view consoleView) error {
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for second := 0; ; second++ {
		paths := append([]string{"/v1/status"}, view.everySecond...)
		if second%10 == 1 { // early enough to fall into every round
			paths = append(paths, "/v1/caller")
			paths = append(paths, view.everyTenSeconds...)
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
