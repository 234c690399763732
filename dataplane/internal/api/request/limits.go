package request

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// MaxKeySize is the length of the longest key, in bytes.
	MaxKeySize = 1024
	// MaxTTL is the longest TTL: ten years, however a client counts their leap days.
	MaxTTL = 10 * 366 * 24 * time.Hour
	// MaxBatchBytes is the largest body of a batch.
	MaxBatchBytes = 16 << 20
	// MaxTransactionBytes is the largest body of a transaction. The longest keys fit three times, in Base64.
	MaxTransactionBytes = 24 << 20
	// SmallTransaction is how many checks and operations a transaction may contain before it counts against the
	// budgets.
	SmallTransaction = 384
	// ItemBytes is roughly the memory that a node needs to drive one check or operation of a transaction: its decoded
	// form, and its copies in the messages of two-phase commit and in the result.
	ItemBytes = 1 << 10
	// MaxNodePage is roughly the largest part of a page that one node adds, in bytes.
	MaxNodePage = 1 << 20
	// MaxRunningOperations limits the operations of all batches and large transactions that a node runs at a time,
	// because a small body can cause a lot of work. Without the limit, a fivefold overload of three nodes delayed
	// their heartbeats until two were suspected, and writes resumed only 19 s after the load had ended.
	MaxRunningOperations = 8 << 10
	// MaxTransactionParts limits the transactions across partitions that a node drives at a time. Each counts once
	// per partition, up to half of the limit, since a wider one could otherwise run only on an idle node.
	MaxTransactionParts = 4 << 10
)

// Limits are the limits for clients. Sizes are in bytes. WithDefaults lists the values that replace zero fields.
type Limits struct {
	MaxValueBytes  int64 // the size of a value
	MaxHeaderBytes int   // the size of a request header
	RequestMemory  int64 // the total size of all request bodies
	ResponseMemory int64 // the total size of all large values that clients are reading

	ReadHeaderTimeout time.Duration // how long a request header may take to arrive
	IdleTimeout       time.Duration // how long a connection may go without a request
	BodyStallTimeout  time.Duration // how long the next bytes of a body may take to arrive
	MinBodyRate       int64         // the lowest average rate of a body, in bytes per second
	WriteStallTimeout time.Duration // how long a client may take to read the next 64 KiB of a response
	DefaultTimeout    time.Duration // the timeout of a request that sets none
	MaxTimeout        time.Duration // the longest timeout that a request may set

	// MaxConnections limits open connections. Zero means 10,000, or one for each 256 KiB of ConnMemory if that is less.
	// Each further request on an HTTP/2 connection counts as one. Sockets are also limited to half of the open-file
	// limit. Watches and waiting GETs may take four fifths of both.
	MaxConnections int
	// ConnMemory limits the memory of all connections, including their socket buffers, and may thereby lower
	// MaxConnections. Zero means no limit.
	ConnMemory int64
	// MaxConnectionAge is the time within which an HTTP client must reconnect or resume its watch. Zero means no limit.
	MaxConnectionAge time.Duration
	// MaxInitialReads limits how many watches at a time may read their initial contents, or many missed changes.
	MaxInitialReads int
}

// WithDefaults returns the limits with defaults for the zero fields.
func (l Limits) WithDefaults() Limits {
	l.MaxValueBytes = cmp.Or(l.MaxValueBytes, 8<<20)
	l.RequestMemory = cmp.Or(l.RequestMemory, 256<<20)
	l.ResponseMemory = cmp.Or(l.ResponseMemory, 128<<20)
	l.MaxHeaderBytes = cmp.Or(l.MaxHeaderBytes, 32<<10)
	l.ReadHeaderTimeout = cmp.Or(l.ReadHeaderTimeout, 10*time.Second)
	l.IdleTimeout = cmp.Or(l.IdleTimeout, 2*time.Minute)
	l.BodyStallTimeout = cmp.Or(l.BodyStallTimeout, 10*time.Second)
	l.MinBodyRate = cmp.Or(l.MinBodyRate, 1<<10)
	l.WriteStallTimeout = cmp.Or(l.WriteStallTimeout, time.Minute)
	l.MaxInitialReads = cmp.Or(l.MaxInitialReads, 16)
	l.DefaultTimeout = cmp.Or(l.DefaultTimeout, 10*time.Second)
	l.MaxTimeout = cmp.Or(l.MaxTimeout, time.Minute)
	return l
}

const defaultMaxConnections = 10_000

// ConnLimits returns the number of connections and the size of their socket buffers that fit into ConnMemory.
func (l Limits) ConnLimits() httpguard.ConnLimits {
	if l.MaxConnections == 0 {
		return httpguard.FitConns(l.ConnMemory, defaultMaxConnections, httpguard.DefaultConnMemory)
	}
	return httpguard.FitConns(l.ConnMemory, l.MaxConnections, httpguard.MinConnMemory)
}

// The cache of signed tokens holds between about 27,000 and 220,000 of them.
const (
	minTokenMemory = 8 << 20
	maxTokenMemory = 64 << 20
)

// TokenMemory returns the size of the cache of signed tokens, in bytes. It shrinks along with RequestMemory, and
// reaches its minimum when that is 16 MiB, the smallest budget under a memory limit.
func (l Limits) TokenMemory() int64 {
	return min(max(l.RequestMemory-minTokenMemory, minTokenMemory), maxTokenMemory)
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
	check(l.RequestMemory >= l.MaxValueBytes,
		"request-memory: %d bytes, want at least the largest value, %d bytes", l.RequestMemory, l.MaxValueBytes)
	check(l.ResponseMemory >= l.MaxValueBytes,
		"response-memory: %d bytes, want at least the largest value, %d bytes", l.ResponseMemory, l.MaxValueBytes)
	check(l.MaxHeaderBytes >= 4<<10, "largest request header: %d bytes, want at least 4096", l.MaxHeaderBytes)

	shortestTimeout := min(l.ReadHeaderTimeout, l.IdleTimeout, l.BodyStallTimeout, l.WriteStallTimeout)
	check(shortestTimeout > 0 && l.MinBodyRate > 0, "timeouts and lowest body rate: want more than 0")
	check(l.MaxConnections >= 0, "max-connections: %d, want more than 0", l.MaxConnections)
	check(l.MaxInitialReads > 0, "max-initial-reads: %d, want more than 0", l.MaxInitialReads)
	check(l.DefaultTimeout > 0 && l.MaxTimeout >= l.DefaultTimeout,
		"longest request timeout: %v, want at least the default, %v", l.MaxTimeout, l.DefaultTimeout)

	errs = append(errs, CheckMaxAge("max-connection-age", l.MaxConnectionAge))
	return errors.Join(errs...)
}
