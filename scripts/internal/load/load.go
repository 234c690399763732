// Package load sends requests to HTTP key-value servers and measures them. scripts/measure
// runs the package on the machine of the servers, so the load must use little CPU time.
//
// The package writes requests itself, and parses responses with net/http. A small request at 64
// connections costs 27 µs of CPU time. net/http's client would need 54 µs, fasthttp's
// messages 23 µs, and an epoll loop 18 µs. A Holdfast cluster spends 30 µs on a GET and
// 120 µs on a PUT.
package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Config says which requests to send, where and for how long.
type Config struct {
	Targets     []string // host:port; connections are spread over them evenly
	Connections int
	Rate        float64       // requests to start each second; 0: each connection sends the next one at once
	Reads       float64       // share of reads, 0 to 1
	Duration    time.Duration // the length of the run, unless Count is set
	Count       int           // number of requests
	Keys        int           // number of different keys
	FirstKey    int           // number of the first key
	KeyPrefix   string
	InOrder     bool          // the requests use each key in turn, not random keys
	ValueSize   int           // the size in bytes
	Timeout     time.Duration // the timeout of one request; default: 15 s
}

func (c *Config) validate() error {
	var errs []error
	check := func(ok bool, text string) {
		if !ok {
			errs = append(errs, errors.New(text))
		}
	}
	check(len(c.Targets) > 0, "targets: want at least 1")
	check(c.Connections > 0, "connections: want at least 1")
	check(c.Rate >= 0, "rate: want 0 requests a second or more")
	check(c.Reads >= 0 && c.Reads <= 1, "reads: want a share from 0 to 1")
	check(c.Duration > 0 || c.Count > 0, "duration, count: want one of them")
	check(c.Keys > 0, "keys: want at least 1")
	check(c.ValueSize >= 0, "value size: want 0 bytes or more")
	for _, t := range c.Targets {
		if _, _, err := net.SplitHostPort(t); err != nil {
			errs = append(errs, fmt.Errorf("target: %w", err))
		}
	}
	return errors.Join(errs...)
}

// Result is what a run measured.
type Result struct {
	Round
	Puts, Gets Latencies         // only requests that succeeded count
	Misses     int               // reads that found no value
	Errors     map[string]uint64 // failed requests by reason: "status 503", "timeout"
}

// Failed returns how many requests failed.
func (r *Result) Failed() (n uint64) {
	for _, count := range r.Errors {
		n += count
	}
	return n
}

// run is the state that the connections share.
type run struct {
	Config
	value []byte

	mu     sync.Mutex
	result Result
}

// Run sends requests until the duration or the count is reached, or ctx is done. Requests
// under way are finished. Failed requests are in the result; an error means that the
// configuration is wrong, a target does not accept connections, or ctx is done.
func Run(ctx context.Context, c Config) (*Result, error) {
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	if c.Timeout == 0 {
		c.Timeout = 15 * time.Second
	}
	r := &run{Config: c, value: make([]byte, c.ValueSize)}
	r.result.Errors = map[string]uint64{}
	for i := range r.value {
		r.value[i] = 'a' + byte(rand.IntN(26))
	}
	conns := make([]Conn, c.Connections)
	for i := range conns {
		conns[i] = Conn{Target: c.Targets[i%len(c.Targets)], Timeout: c.Timeout}
		if err := conns[i].Connect(); err != nil {
			return nil, fmt.Errorf("load: %w", err)
		}
		defer conns[i].Close()
	}
	pace := Pace{Duration: c.Duration, Count: c.Count, Rate: c.Rate}
	elapsed, err := pace.run(ctx, len(conns), func(ctx context.Context, worker, number int, due time.Time) error {
		r.request(ctx, &conns[worker], number, due)
		return nil
	})
	r.result.Elapsed = elapsed
	r.result.All.Merge(&r.result.Puts)
	r.result.All.Merge(&r.result.Gets)
	return &r.result, err
}
