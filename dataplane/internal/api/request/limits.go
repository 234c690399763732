package request

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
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
	// SmallTransaction is how many checks and operations a transaction may have without a share of the budgets for them.
	SmallTransaction = 384
	// ItemBytes is roughly the memory that a node needs to drive one check or operation of a transaction: its decoded
	// form, and its copies in the turn, the part, the vote and the result.
	ItemBytes = 1 << 10
	// MaxNodePage is roughly the largest part of a page that one node adds, in bytes.
	MaxNodePage = 1 << 20
	// MaxRunningOperations limits the operations of all batches and large transactions that a node runs at a time. A small
	// body can cause a lot of work. Without the limit, five times the load that three nodes can take delayed their
	// heartbeats until two were suspected, and writes resumed only 19 s after the load had ended.
	MaxRunningOperations = 8 << 10
	// MaxTransactionParts limits the transactions across partitions that a node drives at a time. Each counts with
	// the number of its partitions, but with at most half of the limit. Otherwise it could run only on an idle node.
	MaxTransactionParts = 4 << 10
)

// Limits are the limits for clients. Sizes are in bytes. A zero field gets the default at the end of its comment.
type Limits struct {
	MaxValueBytes     int64         // limits a value: 8 MiB
	RequestMemory     int64         // limits all request bodies together: 256 MiB
	ResponseMemory    int64         // limits all large values that clients are reading: 128 MiB
	MaxHeaderBytes    int           // limits a request header: 32 KiB
	ReadHeaderTimeout time.Duration // a request header must arrive within this time: 10 s
	IdleTimeout       time.Duration // a connection may have no request for this time: 2 min
	MaxConnectionAge  time.Duration // an HTTP client must reconnect, or resume its watch, within this time: no limit
	BodyStallTimeout  time.Duration // the next bytes of a body must arrive within this time: 10 s
	MinBodyRate       int64         // a body must arrive at this average rate, per second: 1 KiB
	MaxConnections    int           // limits open connections, which also get at most half of the open-file limit: 10,000, or 5/4 of MaxWatches if that is more
	ConnMemory        int64         // limits all connections with their socket buffers, and so lowers MaxConnections: no limit
	MaxWatches        int           // limits watches and waiting GETs, which also get at most 4/5 of the connections: 8,000
	MaxInitialReads   int           // limits the watches that read initial contents, or many missed changes, at a time: 16
	WriteStallTimeout time.Duration // a client must take the next 64 KiB of a response within this time: 60 s
	DefaultTimeout    time.Duration // applies to requests that set no timeout: 10 s
	MaxTimeout        time.Duration // limits the timeout that a request may set: 60 s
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
	l.MaxWatches = cmp.Or(l.MaxWatches, 8_000)
	l.MaxInitialReads = cmp.Or(l.MaxInitialReads, 16)
	l.MaxConnections = cmp.Or(l.MaxConnections, max(10_000, l.MaxWatches/4*5))
	l.DefaultTimeout = cmp.Or(l.DefaultTimeout, 10*time.Second)
	l.MaxTimeout = cmp.Or(l.MaxTimeout, time.Minute)
	return l
}

// ConnLimits returns the number of connections and the size of their socket buffers that fit into ConnMemory.
func (l Limits) ConnLimits() httpguard.ConnLimits {
	return httpguard.FitConns(l.ConnMemory, l.MaxConnections)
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
	errs = append(errs, CheckMaxAge("max-connection-age", l.MaxConnectionAge))
	return errors.Join(errs...)
}

// DescribeMaxKeys returns a result of transaction.MaxKeysAt for an error, with the way to a higher limit if there is one.
func DescribeMaxKeys(limit int) string {
	if limit < transaction.MaxKeys {
		return fmt.Sprintf("%d keys, and %d once the upgrade has raised the cluster version to 3", limit, transaction.MaxKeys)
	}
	return fmt.Sprintf("%d keys", limit)
}
