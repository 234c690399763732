// Package redis serves the protocol of Redis and Redis Cluster on the ports of a data node. It translates commands
// into the same operations that HTTP uses, and hands them to package request. Package dataplane creates the Server.
//
// The package stores no data, and contacts other nodes directly only for scripts. docs/use/redis.md describes the
// ports for users, and DESIGN.md follows a command through the files.
package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/sandbox"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Port is the kind of a listener, which depends on whether its clients know about slots.
type Port uint8

const (
	// StandalonePort is for clients with one address. It serves any key, and never replies MOVED.
	StandalonePort Port = iota
	// ClusterPort is for clients that know the slots. It serves the partitions whose primary is this node.
	ClusterPort
)

// ClusterService is the name under which a node registers the address of its ClusterPort.
const ClusterService = "redis-cluster"

// These are the defaults and the bounds of Limits.
const (
	// defaultTimeout outlasts the failover of a node that stops together with the leading coordinator. It stays below
	// 3 s, after which go-redis before 9.22 sends a command again.
	defaultTimeout       = 2900 * time.Millisecond
	defaultMaxKeys       = 10_000
	defaultScriptWorkers = 4
	maxScriptWorkers     = 256
)

// Limits are the limits for Redis clients, in addition to request.Limits. WithDefaults lists the values that replace
// zero fields.
type Limits struct {
	Timeout          time.Duration // the time within which every command is answered
	MaxKeys          int           // the most keys that KEYS may return
	DisableFlush     bool          // rejects FLUSHDB and FLUSHALL
	SplitMultiKey    bool          // MGET, DEL and their relatives are not atomic across slots on the StandalonePort
	OrderBySlot      bool          // lets the StandalonePort keep the order of a pipeline only within each slot
	MaxConnectionAge time.Duration // how soon a client of the StandalonePort must reconnect; 0 means never
	ScriptWorkers    int           // the most processes that may run scripts
	ScriptMemory     int           // the memory limit of each of these processes, in bytes
	DisableScripts   bool          // rejects EVAL, SCRIPT and their relatives

	IsTimeoutExplicit bool // Timeout also applies to the clients that would resend a command sooner by default
	LacksScriptMemory bool // rejects scripts, because a worker might cause an OOM kill
}

// WithDefaults returns the limits with defaults for the zero fields.
func (l Limits) WithDefaults() Limits {
	l.Timeout = cmp.Or(l.Timeout, defaultTimeout)
	l.MaxKeys = cmp.Or(l.MaxKeys, defaultMaxKeys)
	l.ScriptWorkers = cmp.Or(l.ScriptWorkers, defaultScriptWorkers)
	l.ScriptMemory = cmp.Or(l.ScriptMemory, sandbox.DefaultMemory)
	return l
}

// DescribeTimeout returns the timeout as "holdfast status" compares it between nodes.
func (l Limits) DescribeTimeout() string {
	if l.IsTimeoutExplicit && l.Timeout == defaultTimeout {
		return l.Timeout.String() + " for all clients"
	}
	return l.Timeout.String()
}

// Validate reports everything that is wrong with the limits. Call WithDefaults first.
func (l Limits) Validate() error {
	errs := []error{request.CheckMaxAge("redis-max-connection-age", l.MaxConnectionAge)}
	if l.Timeout < 10*time.Millisecond || l.Timeout > time.Minute {
		errs = append(errs, fmt.Errorf("redis-timeout: %v, want 10ms to 1m", l.Timeout))
	}
	if l.MaxKeys < 1 {
		errs = append(errs, fmt.Errorf("redis-max-keys: %d, want more than 0", l.MaxKeys))
	}
	if l.ScriptWorkers < 1 || l.ScriptWorkers > maxScriptWorkers {
		errs = append(errs, fmt.Errorf("redis-script-workers: %d, want 1 to %d", l.ScriptWorkers, maxScriptWorkers))
	}
	if l.ScriptMemory < sandbox.DefaultMemory/2 {
		errs = append(errs, fmt.Errorf("script memory: %d bytes, want at least 64 MiB", l.ScriptMemory))
	}
	return errors.Join(errs...)
}

// Options configure a Server. Only Requests is required.
type Options struct {
	Requests *request.Service
	Limits   Limits
	Version  string       // the binary's version, for INFO
	Logger   *slog.Logger // if this is nil, the server does not log
	CallNode ScriptCall   // if this is nil, EVALSHA knows only the scripts of this node
}

const (
	// maxPause is how long the process may be paused without losing its connections. Jedis gives up after this time,
	// and sends its command to another node. The copy that has waited here must not run too.
	maxPause = 2 * time.Second
	// closeGrace is how long Close waits for the replies to commands that have been read.
	closeGrace = 2 * time.Second
	// acceptBackoff is the wait after an error of a listener, such as too many open files.
	acceptBackoff = 100 * time.Millisecond
)

// tlsRequired is the reply to a client that connects without TLS although the node has certificates.
const tlsRequired = "-ERR this server has certificates and accepts only TLS: use rediss://, or redis-cli --tls\r\n"

// Server serves Redis clients. It is safe for concurrent use.
type Server struct {
	// These fields do not change after NewServer.
	requests     *request.Service
	backend      request.Backend
	limits       Limits
	version      string
	log          *slog.Logger
	startedAt    time.Time
	commands     commandTable
	descriptions func() *descriptions // builds the replies of COMMAND on first use
	callNode     ScriptCall

	// Each of these fields synchronizes itself.
	cursors        cursors
	queues         queues
	conflicts      conflicts // other clients have recently changed these keys between a job's read and its write
	mergeable      keysInUse // the keys of MSETs and DELs across slots
	lockedReads    lockedReads
	pipelines      keysInUse // the keys of the pipelines that want to commit a batch as one transaction
	outage         atomic.Pointer[outage]
	newestMap      mapAge
	httpWarnings   rate.Sometimes // limits the warnings about HTTP requests
	unreadWarnings rate.Sometimes // limits the warnings about clients that do not read
	received       atomic.Int64   // counts the commands, for INFO
	backlogBytes   atomic.Int64   // the size of all backlogs
	scripts        scriptCache
	workers        *sandbox.Pool
	workerFailures rate.Sometimes // limits the warnings about failed workers

	ctx     context.Context // cancels the commands in progress
	cancel  context.CancelFunc
	running sync.WaitGroup // counts the connections

	mu        sync.Mutex // guards the fields below
	isClosing bool
	listeners []net.Listener
	conns     map[int64]*conn // indexed by CLIENT ID
	lastID    int64
}

// NewServer returns a server. Call Serve for each port, and Close before closing Options.Requests.
func NewServer(o Options) *Server {
	s := &Server{
		requests:       o.Requests,
		backend:        o.Requests.Backend,
		limits:         o.Limits.WithDefaults(),
		version:        o.Version,
		log:            cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		startedAt:      time.Now(),
		commands:       newCommandTable(),
		httpWarnings:   rate.Sometimes{Interval: time.Minute},
		unreadWarnings: rate.Sometimes{Interval: time.Minute},
		callNode:       o.CallNode,
		workerFailures: rate.Sometimes{Interval: time.Minute},
		conns:          map[int64]*conn{},
	}

	s.workers = sandbox.NewPool(s.limits.ScriptWorkers, s.limits.scriptTime())
	s.workers.Memory = s.limits.ScriptMemory
	s.descriptions = sync.OnceValue(s.commands.describe)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Serve accepts connections and serves them. It closes l, and returns nil, after Shutdown or Close.
func (s *Server) Serve(l net.Listener, port Port) error {
	l = s.requests.Guard(l, "Redis", maxPause, []byte(tlsRequired))
	defer l.Close()
	isAdded := s.unlessClosing(func() { s.listeners = append(s.listeners, l) })
	if !isAdded {
		return nil
	}

	for {
		socket, err := l.Accept()
		switch {
		case err == nil:
			s.start(socket, port)
		case !s.isAccepting():
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("redis: serve on %s: %w", l.Addr(), err)
		default:
			s.log.Debug("Redis connection not accepted; retrying", slog.Any("err", err))
			wait.Sleep(s.ctx, acceptBackoff)
		}
	}
}

// start serves a connection on a goroutine of its own.
func (s *Server) start(socket net.Conn, port Port) {
	c := newConn(s, socket, port)
	isAdded := s.unlessClosing(func() {
		s.lastID++
		c.client.id = s.lastID
		s.conns[c.client.id] = c
		s.running.Go(func() {
			c.serve()

			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.conns, c.client.id)
		})
	})
	if !isAdded {
		_ = socket.Close() // no command has been read
	}
}

func (s *Server) isAccepting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.isClosing
}

// unlessClosing calls f under the lock if the server still accepts connections, and reports whether it did.
func (s *Server) unlessClosing(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosing {
		return false
	}
	f()
	return true
}

func (s *Server) openConns() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.conns))
}

// Shutdown stops accepting connections and reading commands. It waits until the commands that have been read are
// replied to, and all connections are closed. If ctx is done first, Shutdown returns an error. Call Close in any case.
func (s *Server) Shutdown(ctx context.Context) error {
	var listeners []net.Listener
	s.unlessClosing(func() {
		s.isClosing = true
		listeners = s.listeners
	})
	for _, l := range listeners {
		_ = l.Close() // Serve closes it too
	}

	conns := s.openConns()
	for _, c := range conns {
		c.stopReading()
	}
	for _, c := range conns {
		select {
		case <-c.closed:
		case <-ctx.Done():
			return fmt.Errorf("redis: shutdown with commands in progress: %w", context.Cause(ctx))
		}
	}
	return nil
}

// Close calls Shutdown, and waits for up to closeGrace. Then it abandons the commands in progress, and closes all
// connections.
func (s *Server) Close() {
	s.shutdownWithin(closeGrace)
	s.cancel()
	s.shutdownWithin(lingerTime) // the abandoned commands need time to send their replies

	for _, c := range s.openConns() {
		c.output.abort()
	}
	s.running.Wait()
	s.workers.Close()
}

func (s *Server) shutdownWithin(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = s.Shutdown(ctx) // after a timeout, Close ends what is left
}

func (s *Server) connCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

func (s *Server) acceptedCount() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastID
}
