package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Requests describes rounds of PUTs and GETs of random keys. Its fields are flags.
type Requests struct {
	Duration  time.Duration `default:"2s" help:"Duration of a round."`
	WarmUp    time.Duration `default:"500ms" help:"Time of load before each round that is not measured."`
	Keys      int           `default:"100000" help:"Number of different keys."`
	ValueSize int           `default:"100" help:"Bytes of a value."`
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
	switch operation {
	case "get":
		c.Reads = 1
	case "mix":
		c.Reads = 0.5
	case "connect":
		c.Reads = 1
		c.Reconnect = true
	}
	return c
}

// Measure adds a round to the stats. The operation is put, get, mix or connect. The system must not be paused.
// Measure returns how many requests it sent, with those of the warm-up.
func (r *Requests) Measure(ctx context.Context, s *System, operation string, connections int, f *Stats) (sent int64, err error) {
	c := r.load(s, operation, connections)
	if r.WarmUp > 0 {
		warmUp := c
		warmUp.Duration = r.WarmUp
		result, err := load.Run(ctx, warmUp)
		if err != nil {
			return 0, err
		}
		sent = result.Operations()
	}
	err = f.Add(s.Processes, func() (*load.Round, error) {
		result, err := RunLoad(ctx, c)
		if err != nil {
			return nil, err
		}
		if result.Misses > 0 {
			return nil, fmt.Errorf("%d reads found no value", result.Misses)
		}
		sent += result.Operations()
		return &result.Round, nil
	})
	return sent, err
}
