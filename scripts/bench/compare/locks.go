package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// locksCommand lets applications compete for locks, semaphores and a rate limit, in Holdfast and in Valkey at the same
// time, while the servers of both fail. It fails if Holdfast grants a lock to two holders at once, or exceeds the
// limit of a semaphore or a rate limiter.
//
// Valkey's counts are only printed. Valkey can grant too much, because it replicates asynchronously and these
// libraries send no WAIT. Redlock over independent Valkey servers is not tested.
type locksCommand struct {
	libraryFlags
	Faults     []string      `default:"restart,kill,pause" enum:"restart,kill,pause" help:"Faults that each server gets."`
	Contenders int           `default:"4" help:"Applications for each library."`
	Pause      time.Duration `default:"40ms" help:"Pause between a reply and an application's next request."`
	Down       time.Duration `default:"5s" help:"Time for which a server stays killed or paused."`
}

var lockLibraries = []string{"redsync", "redis-py", "redis-semaphore", "redis_rate"}

// leastReplies is how often each kind of reply must occur. A store that grants nothing would violate nothing.
const leastReplies = 20

// Run prints a line for each library and store, and fails if Holdfast has granted too much.
func (c *locksCommand) Run(ctx context.Context) error {
	logging.Disable() // go-redis logs each failed dial
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		ours, theirs, err := inBothStores(ctx, dir, "Valkey", filepath.Join(c.Tools, "valkey"), c.try)
		if err != nil {
			return err
		}
		fmt.Println("\n| library | store | granted | rejected | errors | granted beyond the limit |\n|---|---|---|---|---|---|")
		for _, library := range lockLibraries {
			err = errors.Join(err, reportGrants(library, "Holdfast", ours))
			_ = reportGrants(library, "Valkey", theirs) // Valkey does not promise to keep a lock
		}
		return err
	})
}

func (c *locksCommand) start(ctx context.Context, library string, s *store) (app, error) {
	addresses := strings.Join(s.clusterAddresses, ",")
	switch library {
	case "redis-py":
		return startScript(ctx, settings{library, true, true}, addresses, filepath.Join(c.Tools, "python"), filepath.Join(c.Scripts, "lock.py"))
	case "redis-semaphore":
		return startScript(ctx, settings{library, true, true}, addresses, "node", filepath.Join(c.Scripts, "semaphore.js"))
	}
	// By default, go-redis keeps the slot map with a dead primary for longer than a fault lasts.
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: slices.Clone(s.clusterAddresses), ClusterStateReloadInterval: time.Second})
	context.AfterFunc(ctx, func() { _ = client.Close() })
	if library == "redsync" {
		return redsyncApp(client), nil
	}
	return limiterApp(client), nil
}

// try runs the contenders during all faults.
func (c *locksCommand) try(ctx context.Context, s *store) (contenders []*contender, err error) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, library := range slices.Repeat(lockLibraries, c.Contenders) {
		one := &contender{library: library, counts: map[string]int{}}
		if one.app, err = c.start(ctx, library, s); err != nil {
			return nil, err
		}
		one.step(ctx) // the application has started before the first fault
		contenders = append(contenders, one)
		running.Go(func() {
			for wait.Sleep(ctx, c.Pause) {
				one.step(ctx)
			}
		})
	}
	for _, fault := range c.Faults {
		for i, server := range s.servers {
			fmt.Printf("%s %s: %s %s\n", time.Now().Format(time.TimeOnly), s.name, fault, server.Name)
			if err := c.inject(ctx, fault, s, i); err != nil {
				return nil, fmt.Errorf("%s: %s %s: %w", s.name, fault, server.Name, err)
			}
			wait.Sleep(ctx, 3*time.Second)
		}
	}
	return contenders, ctx.Err()
}

func (c *locksCommand) inject(ctx context.Context, fault string, s *store, i int) error {
	if fault == "restart" {
		return s.restart(ctx, i, func() {})
	}
	begin, end := (*cluster.Process).Kill, (*cluster.Process).Start
	if fault == "pause" {
		begin, end = (*cluster.Process).Pause, (*cluster.Process).Resume
	}
	if err := begin(s.servers[i]); err != nil {
		return err
	}
	wait.Sleep(ctx, c.Down)
	if err := end(s.servers[i]); err != nil {
		return err
	}
	wait.Sleep(ctx, time.Second) // a resumed server still reports its old role
	return s.settle(ctx, i)
}

// reportGrants prints the row of a library, and returns what is wrong with it.
func reportGrants(library, storeName string, contenders []*contender) (err error) {
	all := contender{library: library, counts: map[string]int{}}
	for _, c := range contenders {
		if c.library == library {
			all.grants = append(all.grants, c.grants...)
			for reply, n := range c.counts {
				all.counts[reply] += n
			}
		}
	}
	limit := all.limit()
	needed := []string{"acquire true", "acquire false"}
	if !all.isLimiter() {
		needed = append(needed, "extend true", "release true")
	}
	excess := excessGrants(all.grants, limit)
	fmt.Printf("| %s | %s | %d | %d | %d | %d |\n", library, storeName, len(all.grants), all.counts["acquire false"], all.counts["errors"], len(excess))
	for _, g := range excess {
		err = errors.Join(err, fmt.Errorf("%s had more than %d grants at %s", g.key, limit, g.from.Format(time.StampMilli)))
	}
	if slices.ContainsFunc(needed, func(reply string) bool { return all.counts[reply] < leastReplies }) {
		err = errors.Join(err, fmt.Errorf("%s got %v, want %d each of %q", library, all.counts, leastReplies, needed))
	}
	return err
}
