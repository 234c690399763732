// Package importer writes a stream of keys to a cluster, in concurrent batches. "holdfast import" feeds it with the
// lines of an export, or with the keys of a Redis server. It never deletes a key.
//
// This package is not a supported API: it may change in any release.
package importer

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// An import sends a few batches at the same time. They are small, so that each node has room for them, and
// so that a lost response affects few keys.
const (
	parallelBatches = 4
	// BatchRecords limits the records of a batch.
	BatchRecords = 250
	batchBytes   = 1 << 20 // the size limit of a batch; a larger record is sent alone
)

// Attempts limits the attempts at a write whose outcome is unknown. The client itself retries what was not applied.
const Attempts = 3

// maxTTLError is how much later than at its source a value may expire. See correctTTLs.
const maxTTLError = time.Second

// ErrExpired means that a record has expired before it was written, which is not a failure. An existing value of the
// key is left in place, because the importer does not remember whether it wrote that value or another client did.
var ErrExpired = errors.New("the value has expired")

// ErrTTLTooLong means that a record expires later than a cluster allows.
var ErrTTLTooLong = errors.New("the expiry is more than ten years away")

// Record is a key with its value.
type Record struct {
	Key             string
	Value           []byte
	ContentType     string
	ContentEncoding string
	ExpiresAt       *time.Time // by this machine's clock; nil if the value never expires
}

// timeLeft returns the TTL that a write of the record needs now. The record must have an ExpiresAt.
func (r *Record) timeLeft() time.Duration { return time.Until(*r.ExpiresAt).Truncate(time.Millisecond) }

// operation returns the operation that sets the key now, ErrExpired or ErrTTLTooLong.
func (r *Record) operation() (client.Op, error) {
	var options []client.Option
	if r.ContentType != "" {
		options = append(options, client.ContentType(r.ContentType))
	}
	if r.ContentEncoding != "" {
		options = append(options, client.ContentEncoding(r.ContentEncoding))
	}
	if r.ExpiresAt != nil {
		ttl := r.timeLeft()
		if ttl <= 0 {
			return client.Op{}, ErrExpired
		}
		if ttl > request.MaxTTL {
			return client.Op{}, ErrTTLTooLong
		}
		options = append(options, client.TTL(ttl))
	}
	return client.PutOp(r.Key, r.Value, options...), nil
}

// write is a record with the function that receives its result.
type write struct {
	Record
	done func(error)
}

// Importer collects records, and writes each batch in a goroutine of its own. One goroutine calls its methods.
type Importer struct {
	client      *client.Client
	slots       chan struct{} // a semaphore for the running batches
	running     sync.WaitGroup
	pendingKeys sync.Map // the keys that were added, and whose batch has not ended

	// Only the goroutine that calls the methods uses these fields.
	collected      []write // the next batch
	collectedBytes int     // the size of its keys and values
}

// New returns an Importer. The caller must call Wait at the end.
func New(c *client.Client) *Importer {
	return &Importer{client: c, slots: make(chan struct{}, parallelBatches)}
}

// Add adds a record to the next batch. The last record of a key wins. Another goroutine calls done once: with nil,
// ErrExpired, ErrTTLTooLong or an error of the client.
func (i *Importer) Add(ctx context.Context, r Record, done func(error)) {
	// Concurrent batches may be applied in any order, so an earlier record of the same key must be written first.
	if _, isPending := i.pendingKeys.Load(r.Key); isPending {
		i.Wait(ctx)
	}
	i.pendingKeys.Store(r.Key, nil)

	size := len(r.Key) + len(r.Value)
	if len(i.collected) == BatchRecords || i.collectedBytes+size > batchBytes {
		i.Flush(ctx)
	}
	i.collected = append(i.collected, write{r, done})
	i.collectedBytes += size
}

// Flush starts to write the collected records. It blocks while the maximum number of batches is running.
func (i *Importer) Flush(ctx context.Context) {
	batch := i.collected
	i.collected = nil
	i.collectedBytes = 0

	i.slots <- struct{}{}
	i.running.Go(func() {
		const firstAttempt = 1
		i.send(ctx, batch, firstAttempt)
		for _, w := range batch {
			i.pendingKeys.Delete(w.Key)
		}
		<-i.slots
	})
}

// Wait flushes the collected records, and returns when all records have a result.
func (i *Importer) Wait(ctx context.Context) {
	i.Flush(ctx)
	i.running.Wait()
}

// send writes one batch, and reports the result of each record. It retries only those whose outcome is unknown.
func (i *Importer) send(ctx context.Context, batch []write, attempt int) {
	began := time.Now()
	batch, operations := prepare(batch)
	if len(batch) == 0 {
		return
	}

	results, err := i.client.Batch(ctx, operations)
	isRejected := errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrPermissionDenied)
	if results == nil && isRejected && len(batch) > 1 {
		// Nothing was applied, because at least one record was rejected. Bisect the batch to find it.
		i.send(ctx, batch[:len(batch)/2], attempt)
		i.send(ctx, batch[len(batch)/2:], attempt)
		return
	}

	if time.Since(began) > maxTTLError {
		i.correctTTLs(ctx, batch, results)
	}

	if again := settle(ctx, batch, attempt, results, err); len(again) > 0 {
		i.send(ctx, again, attempt+1)
	}
}

// settle reports the final results of an attempt at a batch, and returns the records that are to be retried.
func settle(ctx context.Context, batch []write, attempt int, results []client.OpResult, err error) (again []write) {
	mayRetry := attempt < Attempts
	for n, w := range batch {
		recordErr := err // without results, the error of the batch applies to each record
		if results != nil {
			recordErr = results[n].Err
		}
		if errors.Is(recordErr, client.ErrOutcomeUnknown) && mayRetry && ctx.Err() == nil {
			again = append(again, w)
			continue
		}
		w.done(recordErr)
	}
	return again
}

// prepare returns the records that can be written, with their operations. It completes the others with their errors.
func prepare(batch []write) (live []write, operations []client.Op) {
	live = make([]write, 0, len(batch))
	operations = make([]client.Op, 0, len(batch))
	for _, w := range batch {
		operation, err := w.operation()
		if err != nil {
			w.done(err)
			continue
		}
		live = append(live, w)
		operations = append(operations, operation)
	}
	return live, operations
}

// correctTTLs shortens the TTLs that a slow batch has written. A TTL counts from the moment when the write is applied,
// so a delay, such as a failover, makes the value expire late. IfMatch protects values that were overwritten since.
func (i *Importer) correctTTLs(ctx context.Context, batch []write, results []client.OpResult) {
	var touches []client.Op
	for n, result := range results {
		if w := batch[n]; result.Err == nil && w.ExpiresAt != nil {
			ttl := max(w.timeLeft(), time.Millisecond) // an overdue value expires as soon as possible
			touches = append(touches, client.TouchOp(w.Key, ttl, client.IfMatch(result.ETag)))
		}
	}
	if len(touches) > 0 {
		// If this fails, the values expire late, but by no more than the client's timeout.
		_, _ = i.client.Batch(ctx, touches)
	}
}
