package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Requests describes rounds of PUTs and GETs of random keys.
type Requests struct {
	Duration        time.Duration
	WarmUp          time.Duration // the load before each round, which is not measured
	Keys, ValueSize int
}

// Fill writes each key once to each system.
func (r *Requests) Fill(ctx context.Context, systems []*System) error {
	for _, s := range systems {
		fill := r.load(s, "put", min(256, max(1, 512<<10/max(1, r.ValueSize))))
		fill.Count = r.Keys
		fill.InOrder = true
		if err := s.WhileResumed(ctx, func() error { _, err := RunLoad(ctx, fill); return err }); err != nil {
			return fmt.Errorf("fill %s: %w", s.Name, err)
		}
	}
	return nil
}

func (r *Requests) load(s *System, operation string, connections int) load.Config {
	c := s.Client
	c.Targets = s.Targets
	c.Connections = connections
	c.Duration = r.Duration
	c.Keys = r.Keys
	c.KeyPrefix = SpreadPrefix
	c.ValueSize = r.ValueSize
	if operation == "get" {
		c.Reads = 1
	}
	return c
}

// Measure adds a round to the stats. The operation is put or get. The system must not be paused.
func (r *Requests) Measure(ctx context.Context, s *System, operation string, connections int, f *Stats) error {
	c := r.load(s, operation, connections)
	if r.WarmUp > 0 {
		warmUp := c
		warmUp.Duration = r.WarmUp
		if _, err := load.Run(ctx, warmUp); err != nil {
			return err
		}
	}
	return f.Add(s.Processes, func() (*load.Round, error) {
		result, err := RunLoad(ctx, c)
		if err != nil {
			return nil, err
		}
		if result.Misses > 0 {
			return nil, fmt.Errorf("%d reads found no value", result.Misses)
		}
		return &result.Round, nil
	})
}
