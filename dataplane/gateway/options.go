// Package gateway is the HTTP interface of a data node. It receives a client's request, sends it
// to the node that can serve it, and responds with what is known of the outcome. The package
// dataplane creates a Gateway and implements its Backend.
//
// It stores no data and opens no connections. Everything that goes to other nodes passes through
// Backend.Send. DESIGN.md follows a request through the files.
//
// With authorization, routeRights has the right of each route. A handler that decodes keys judges each of
// them before it does anything: if err := g.session(r).CheckKey(access.Write, key); err != nil, then
// denied(err) is the problem. A request that runs for long uses the context of Session.Follow, which ends
// when the caller loses its right.
package gateway

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
)

// Limits are the limits for clients. Zero fields have the defaults that the comments give.
type Limits struct {
	MaxValueBytes     int64         // 8 MiB: the largest value, in bytes
	RequestMemory     int64         // 256 MiB: all request bodies together, in bytes
	ResponseMemory    int64         // 128 MiB: all large values that clients are reading, in bytes
	MaxHeaderBytes    int           // 32 KiB: the largest request header, in bytes
	ReadHeaderTimeout time.Duration // 10 s: to receive a request header
	IdleTimeout       time.Duration // 2 min: between two requests on a connection
	BodyStallTimeout  time.Duration // 10 s: to receive the next bytes of a request body
	MinBodyRate       int64         // 1 KiB/s: the lowest average rate of a request body, in bytes per second
	MaxConnections    int           // 10,000, and at least 5/4 of MaxWatches: open connections; at most half of the files that the process may open
	MaxWatches        int           // 8,000: open watches, and GETs that wait for a change; at most 4/5 of the connections
	MaxInitialReads   int           // 16: watches that read their initial contents, or many missed changes, at the same time
	WriteStallTimeout time.Duration // 60 s: to send the next 64 KiB of a response
	DefaultTimeout    time.Duration // 10 s: for requests that do not set one
	MaxTimeout        time.Duration // 60 s: the longest timeout that a request may set
}

// WithDefaults returns the limits with defaults for the zero fields.
func (l Limits) WithDefaults() Limits {
	setDefault(&l.MaxValueBytes, 8<<20)
	setDefault(&l.RequestMemory, 256<<20)
	setDefault(&l.ResponseMemory, 128<<20)
	setDefault(&l.MaxHeaderBytes, 32<<10)
	setDefault(&l.ReadHeaderTimeout, 10*time.Second)
	setDefault(&l.IdleTimeout, 2*time.Minute)
	setDefault(&l.BodyStallTimeout, 10*time.Second)
	setDefault(&l.MinBodyRate, 1<<10)
	setDefault(&l.WriteStallTimeout, time.Minute)
	setDefault(&l.MaxWatches, 8_000)
	setDefault(&l.MaxInitialReads, 16)
	setDefault(&l.MaxConnections, max(10_000, l.MaxWatches/4*5))
	setDefault(&l.DefaultTimeout, 10*time.Second)
	setDefault(&l.MaxTimeout, time.Minute)
	return l
}

// Validate reports everything that is wrong with the limits. Call WithDefaults first.
func (l Limits) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(l.MaxValueBytes > 0, "largest value: %d bytes, want more than 0", l.MaxValueBytes)
	check(l.RequestMemory >= l.MaxValueBytes, "request-memory: %d bytes, want at least the largest value, %d bytes", l.RequestMemory, l.MaxValueBytes)
	check(l.ResponseMemory >= l.MaxValueBytes, "response-memory: %d bytes, want at least the largest value, %d bytes", l.ResponseMemory, l.MaxValueBytes)
	check(l.MaxHeaderBytes >= 4<<10, "largest request header: %d bytes, want at least 4096", l.MaxHeaderBytes)
	check(l.ReadHeaderTimeout > 0 && l.IdleTimeout > 0 && l.BodyStallTimeout > 0 && l.MinBodyRate > 0 && l.WriteStallTimeout > 0 && l.MaxConnections > 0,
		"timeouts, lowest body rate and connections: want more than 0")
	check(l.MaxWatches > 0, "max-watches: %d, want more than 0", l.MaxWatches)
	check(l.MaxInitialReads > 0, "max-initial-reads: %d, want more than 0", l.MaxInitialReads)
	check(l.DefaultTimeout > 0 && l.MaxTimeout >= l.DefaultTimeout, "longest request timeout: %v, want at least the default, %v", l.MaxTimeout, l.DefaultTimeout)
	return errors.Join(errs...)
}

// Options configure a Gateway. Only Backend is required.
type Options struct {
	Backend      Backend
	StorageAdmin StorageAdmin // nil: the gateway has no routes for storage commands
	Limits       Limits
	Registerer   prometheus.Registerer // for the gateway's metrics; may be nil
	Gatherer     prometheus.Gatherer   // for /metrics; nil: there is no such route
	Logger       *slog.Logger          // nil: the gateway does not log
	Certificates *certs.Store          // for TLS; nil: plain HTTP
	Insecure     bool                  // the operator has accepted that there is no TLS
	// Hosts are the host names that clients may use for this node. IP addresses and localhost
	// are always allowed. "*" allows all names.
	Hosts []string
	// Authorization limits clients to the rights of their role. The zero value switches it off.
	Authorization httpaccess.Settings
}

func setDefault[T int | int64 | time.Duration](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}
