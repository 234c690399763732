package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/internal/wait"
)

// watchWriters is how many requests the steady writes may have at a time.
const watchWriters = 32

// compareWatches measures steady writes without watches, and with watches that see all of them. Each watch
// has a connection of its own.
func (e *etcdCommand) compareWatches(ctx context.Context, all []interfaceOf) error {
	numbers := [2]int{0, e.Watches}
	results := [2][]bench.Figures{make([]bench.Figures, len(all)), make([]bench.Figures, len(all))}
	for range e.Rounds {
		for n := range all {
			i := &all[n]
			for number, watches := range numbers {
				err := i.WhileResumed(ctx, func() error {
					return withWatches(ctx, i, watches, func(events *atomic.Int64) error {
						return e.writeSteadily(ctx, i, watches, events, &results[number][n])
					})
				})
				if err != nil {
					return fmt.Errorf("%s, %d watches: %w", i.name, watches, err)
				}
			}
		}
	}
	fmt.Printf("\n%.0f writes/s      watches    writes/s   CPU of a core   CPU of an event   against the first\n", e.Writes)
	for number, watches := range numbers {
		for n := range all {
			f, alone, first, firstAlone := &results[number][n], &results[0][n], &results[number][0], &results[0][0]
			core := f.CPUEach().Seconds() * f.MedianRate()
			fmt.Printf("%-16s %10d %11.0f %14.1f%%", all[n].name, watches, f.MedianRate(), 100*core)
			if watches > 0 {
				event, firstEvent := f.CPUEach()-alone.CPUEach(), first.CPUEach()-firstAlone.CPUEach()
				fmt.Printf(" %14.2f µs", float64(event.Nanoseconds())/1000/float64(watches))
				fmt.Printf(" %9.2fx, with the writes %.2fx", float64(event)/float64(firstEvent), float64(f.CPUEach())/float64(first.CPUEach()))
			}
			fmt.Println()
		}
	}
	return nil
}

// withWatches opens watches of all keys that writeSteadily writes, and calls do. events counts what all
// watches together have seen.
func withWatches(ctx context.Context, i *interfaceOf, watches int, do func(events *atomic.Int64) error) error {
	var events atomic.Int64
	var ready sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, watching := errgroup.WithContext(ctx)
	for n := range watches {
		ready.Add(1)
		group.Go(func() error {
			once := sync.OnceFunc(ready.Done)
			defer once()
			s := i.open(i.Targets[n%len(i.Targets)])
			defer s.Close()
			err := s.Watch(watching, bench.SpreadPrefix, func(seen int) {
				once()
				events.Add(int64(seen))
			})
			if ctx.Err() != nil {
				return nil // do has returned
			}
			return errors.Join(errors.New("a watch has ended"), err)
		})
	}
	ready.Wait()
	group.Go(func() error {
		defer cancel()
		return do(&events)
	})
	return group.Wait()
}

// writeSteadily adds a round of writes to the figures. The round ends when the watches have seen all.
func (e *etcdCommand) writeSteadily(ctx context.Context, i *interfaceOf, watches int, events *atomic.Int64, f *bench.Figures) error {
	var written, number atomic.Int64
	var calls []func(context.Context) error
	start := time.Now()
	for w := range watchWriters {
		s := i.open(i.Targets[w%len(i.Targets)])
		defer s.Close()
		calls = append(calls, func(ctx context.Context) error {
			due := start.Add(time.Duration(float64(number.Add(1)) / e.Writes * float64(time.Second)))
			if !wait.Sleep(ctx, time.Until(due)) {
				return ctx.Err()
			}
			written.Add(1)
			return s.Put(ctx, bench.KeyName(bench.SpreadPrefix, rand.IntN(e.Keys)), e.value())
		})
	}
	before, err := bench.CPUTime(i.Processes)
	if err != nil {
		return err
	}
	latencies, elapsed, err := bench.Repeat(ctx, e.Duration, calls)
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, bench.RequestTimeout)
	defer cancel()
	err = wait.Until(waiting, "the watches have seen all writes", func(context.Context) error {
		if got, want := events.Load(), written.Load()*int64(watches); got != want {
			return fmt.Errorf("got %d events, want %d", got, want)
		}
		return nil
	})
	if err != nil {
		return err
	}
	after, err := bench.CPUTime(i.Processes)
	f.CPU += after - before
	f.Rates = append(f.Rates, float64(latencies.Count())/elapsed.Seconds())
	f.Latencies.Merge(latencies)
	return err
}
