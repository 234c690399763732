package load

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// failurePause keeps a worker from spinning while a server is down or overloaded.
const failurePause = 50 * time.Millisecond

// Pace says when requests start, and when the last one has started.
type Pace struct {
	Duration time.Duration // the length of the round, unless Count is set
	Count    int           // number of requests
	Rate     float64       // requests to start each second; 0: each worker sends its next request at once
}

// Call sends a request. number counts the requests of a round, from 0.
type Call func(ctx context.Context, number int) error

// Round has the measurements of a series of requests.
type Round struct {
	Elapsed time.Duration
	All     Latencies // only requests that succeeded count
}

// Operations returns how many requests succeeded.
func (r *Round) Operations() int64 { return r.All.Count() }

// Rate returns successful requests a second.
func (r *Round) Rate() float64 { return float64(r.Operations()) / r.Elapsed.Seconds() }

// Repeat makes each call repeatedly, on a goroutine of its own. The first error ends the round.
func Repeat(ctx context.Context, p Pace, calls []Call) (*Round, error) {
	var mu sync.Mutex
	r := &Round{}
	elapsed, err := p.run(ctx, len(calls), func(ctx context.Context, worker, number int, due time.Time) error {
		if err := calls[worker](ctx, number); err != nil {
			return err
		}
		took := time.Since(due)
		mu.Lock()
		defer mu.Unlock()
		r.All.Record(took)
		return nil
	})
	r.Elapsed = elapsed
	return r, err
}

// RepeatDespiteErrors is Repeat, but counts the calls that fail. A worker pauses after a failure.
func RepeatDespiteErrors(ctx context.Context, p Pace, calls []Call) (*Result, error) {
	var mu sync.Mutex
	r := &Result{Errors: map[string]uint64{}}
	elapsed, err := p.run(ctx, len(calls), func(ctx context.Context, worker, number int, due time.Time) error {
		err := calls[worker](ctx, number)
		took := time.Since(due)
		if err != nil {
			wait.Sleep(ctx, failurePause)
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			r.Errors[reason(err)]++
		} else {
			r.All.Record(took)
		}
		return nil
	})
	r.Elapsed = elapsed
	return r, err
}

// run calls send on a goroutine for each worker, until the round is over, send fails, or ctx is done. The end
// of the round does not interrupt a request. With a rate, a request may be due long before a worker is free.
func (p Pace) run(ctx context.Context, workers int, send func(ctx context.Context, worker, number int, due time.Time) error) (time.Duration, error) {
	start := time.Now()
	group, sending := errgroup.WithContext(ctx)
	round := sending
	if p.Count == 0 {
		var stop context.CancelFunc
		round, stop = context.WithTimeout(sending, p.Duration)
		defer stop()
	}
	var started atomic.Int64
	for worker := range workers {
		group.Go(func() error {
			for round.Err() == nil {
				number := int(started.Add(1)) - 1
				due := time.Now()
				if p.Count > 0 && number >= p.Count {
					break
				}
				if p.Rate > 0 {
					due = start.Add(time.Duration(float64(number) / p.Rate * float64(time.Second)))
					if early := time.Until(due); early > 0 && !wait.Sleep(round, early) {
						break
					}
				}
				if err := send(sending, worker, number, due); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	err := group.Wait()
	return time.Since(start), err
}
