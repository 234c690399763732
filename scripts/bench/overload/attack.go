package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// burstTime is how long clients stall or watch. It exceeds the time that a request may wait for memory.
	burstTime = 2500 * time.Millisecond
	// responseTime is how long a client that reads waits for its response. It exceeds the timeout of a request. Over
	// HTTP, it counts from the last bytes that this client has sent, because an upload in the mix can take as long.
	responseTime = 30 * time.Second
)

// attack is a request that many clients send at once.
type attack struct {
	name string
	// connect opens the connection of the client with this number.
	connect func(ctx context.Context, number int) (client, error)
	// prepare runs before each burst outside the mix. It may be nil.
	prepare func(context.Context) error
	// repair writes the data again that a burst has changed. It may be nil.
	repair func(context.Context) error

	isFlood       bool // there are thousands of clients, and all of them stall
	isEndless     bool // the response is a stream without an end
	isDestructive bool // the request deletes the keys of other requests
}

// client sends a request on its own connection.
type client interface {
	// send returns the response's status or error code. If stalls is set, it stops in the middle of the exchange.
	send(ctx context.Context, stalls bool) (outcome string, err error)
	Close() error
}

// These are the outcomes that are not responses.
const (
	outcomeRefused      = "refused"    // the server was at its connection limit
	outcomeStalled      = "stalled"    // the client has stopped on purpose
	outcomeUnfinished   = "unfinished" // no response has arrived in time
	outcomeWatched      = "watched"
	outcomeDisconnected = "disconnected" // the server has closed the connection of a client that reads
)

// burst connects clients to one node, lets them all send at once, and then disconnects them.
func (a *attack) burst(ctx context.Context, t *target, count int, stalls bool, tally *tally) {
	clients := make([]client, count)
	node := rand.N(len(t.nodes))
	var connecting errgroup.Group
	connecting.SetLimit(8)
	for i := range clients {
		connecting.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			if c, err := a.connect(ctx, node+i*len(t.nodes)); err == nil {
				clients[i] = c
			} else {
				tally.add(a, outcomeRefused)
			}
			return nil
		})
	}
	_ = connecting.Wait()

	a.sendAll(ctx, clients, stalls, tally)
	t.sampleMemory() // a short burst may fall between two regular samples
}

// sendAll lets all clients send at once, and disconnects them when the last one has finished. Each client has its own
// deadline, so that the progress of others cannot hide a response that hangs.
func (a *attack) sendAll(ctx context.Context, clients []client, stalls bool, tally *tally) {
	timeout := responseTime
	if stalls || a.isEndless {
		timeout = burstTime
	}

	var sending sync.WaitGroup
	for _, c := range clients {
		if c == nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		deadline := time.AfterFunc(timeout, cancel)
		defer deadline.Stop()
		if uploader, ok := c.(*httpClient); ok && timeout == responseTime {
			uploader.onUpload = func() { deadline.Reset(responseTime) }
		}

		context.AfterFunc(ctx, func() { _ = c.Close() })
		sending.Go(func() { tally.add(a, a.outcomeOf(ctx, c, stalls)) })
	}
	sending.Wait()
}

func (a *attack) outcomeOf(ctx context.Context, c client, stalls bool) string {
	outcome, err := c.send(ctx, stalls)
	switch {
	case err == nil:
		return outcome
	case stalls:
		return outcomeStalled
	case a.isEndless: // a watch that falls behind is disconnected
		return outcomeWatched
	}

	fmt.Printf("  %s: %v\n", a.name, err)
	if ctx.Err() != nil {
		return outcomeUnfinished
	}
	return outcomeDisconnected
}

func (a *attack) repairData(ctx context.Context) error {
	if a.repair == nil {
		return nil
	}
	return a.repair(ctx)
}

// tally counts outcomes. It is safe for concurrent use.
type tally struct {
	mu      sync.Mutex
	counts  map[string]int
	sources map[string][]string // the names of the attacks that had each outcome
}

func (t *tally) add(a *attack, outcome string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[outcome]++
	if !slices.Contains(t.sources[outcome], a.name) {
		t.sources[outcome] = append(t.sources[outcome], a.name)
	}
}

// String implements fmt.Stringer.
func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var parts []string
	for _, outcome := range slices.Sorted(maps.Keys(t.counts)) {
		parts = append(parts, fmt.Sprintf("%s: %d", outcome, t.counts[outcome]))
	}
	return strings.Join(parts, ", ")
}

// check returns an error if clients got neither a result nor a proper rejection.
func (t *tally) check() (errs error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, outcome := range []string{outcomeDisconnected, outcomeUnfinished, "500", "401", "403", "NOAUTH", "NOPERM"} {
		if count := t.counts[outcome]; count > 0 {
			errs = errors.Join(errs, fmt.Errorf("%d requests ended with %q: %q", count, outcome, t.sources[outcome]))
		}
	}
	errs = errors.Join(errs, t.checkTimeouts())
	if len(t.counts) == 1 && t.counts[outcomeRefused] > 0 {
		return errors.New("no client could connect")
	}
	return errs
}

// maxTimeoutPercent is the share of requests that may time out. A server cannot know beforehand how long an admitted
// request will take, but it must reject the excess instead of letting it wait until its deadline.
const maxTimeoutPercent = 5

// checkTimeouts returns an error if too many requests have timed out. The caller holds mu.
func (t *tally) checkTimeouts() error {
	var requests, timeouts int
	var sources []string
	for outcome, count := range t.counts {
		switch outcome {
		case outcomeStalled, outcomeRefused:
			continue
		case "503", "504", "OUTCOMEUNKNOWN":
			timeouts += count
			sources = append(sources, t.sources[outcome]...)
		}
		requests += count
	}

	if 100*timeouts > maxTimeoutPercent*requests {
		return fmt.Errorf("%d of %d requests have timed out, want 429 or TRYAGAIN: %q", timeouts, requests, sources)
	}
	return nil
}
