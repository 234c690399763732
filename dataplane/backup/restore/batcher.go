package restore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/transport/problemcode"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A batch contains at most batchOperations operations, and about batchBytes bytes. A larger value is sent alone.
const (
	batchOperations = 500
	batchBytes      = 1 << 20
)

// A batch is retried for batchRetryTimeout while the cluster cannot accept it. Each attempt may take batchTimeout.
const (
	batchRetryTimeout = 2 * time.Minute
	batchTimeout      = 20 * time.Second
	batchPause        = 200 * time.Millisecond
)

// headerRestore carries the ID of the restore, without which the cluster rejects its requests.
const headerRestore = "Holdfast-Restore"

// routingSalt keeps the synthetic keys of results apart from all keys of a backup.
var routingSalt = rand.Text()

// batcher sends operations in batches, one batch at a time. It is not safe for concurrent use.
type batcher struct {
	client *client.Client
	// checkResults, if set, receives the results of each batch.
	checkResults func([]client.OpResult) error
	// keepsValues makes put skip keys that already have a value.
	keepsValues bool
	// checkRetry, if set, returns an error if a batch that has failed can never succeed.
	checkRetry func(context.Context) error
	// added, if set, counts the operations.
	added *atomic.Int64
	// kept, if set, counts the keys that put has skipped.
	kept *atomic.Int64
	// hasFailed, if set, becomes true when an attempt fails. Its writes may take effect even after those of the retry.
	hasFailed *atomic.Bool

	operations []operation
	bytes      int
	results    int // how often restoreResult was called
}

// operation builds an operation of a batch for its next attempt.
type operation func() client.Op

func buildBatch(operations []operation) []client.Op {
	batch := make([]client.Op, len(operations))
	for i, build := range operations {
		batch[i] = build()
	}
	return batch
}

// add adds an operation of the given size in bytes. If the operation does not fit, add first sends the batch.
func (b *batcher) add(ctx context.Context, op client.Op, size int) error {
	return b.addOperation(ctx, func() client.Op { return op }, size)
}

func (b *batcher) addOperation(ctx context.Context, op operation, size int) error {
	if len(b.operations) == batchOperations || b.bytes+size > batchBytes {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}

	b.operations = append(b.operations, op)
	b.bytes += size
	if b.added != nil {
		b.added.Add(1)
	}
	return nil
}

// put adds the operation that sets a key to a value from the backup, whose TTL a has already deducted from.
func (b *batcher) put(ctx context.Context, key string, v capture.Value, a aging) error {
	var options []client.Option
	if contentType := v.Format.ContentType(); contentType != "" {
		options = append(options, client.ContentType(contentType))
	}
	if encoding := v.Format.ContentEncoding(); encoding != "" {
		options = append(options, client.ContentEncoding(encoding))
	}
	if b.keepsValues {
		options = append(options, client.IfAbsent())
	}
	size := len(key) + len(v.Value)
	if v.TTL == 0 {
		return b.add(ctx, client.PutOp(key, v.Value, options...), size)
	}

	// The TTL keeps running while the batch fills up, or waits for a retry.
	value := bytes.Clone(v.Value)
	ttl := v.TTL
	return b.addOperation(ctx, func() client.Op {
		return client.PutOp(key, value, append(slices.Clip(options), client.TTL(a.timeLeft(ttl)))...)
	}, size)
}

// remove adds the operation that deletes a key.
func (b *batcher) remove(ctx context.Context, key string) error {
	return b.add(ctx, client.DeleteOp(key), len(key))
}

// restoreResult adds the operation that brings back the result of an Idempotency-Key. tags is the result of hashTags
// for the cluster.
func (b *batcher) restoreResult(ctx context.Context, tags []string, m capture.Remembered) error {
	// A batch routes each operation by its key, but a result records only the hash slot of its request's key. A
	// synthetic key, which is never stored, therefore leads it to the right partition. The keys of a batch must
	// differ, also from those of its puts.
	b.results++
	return b.remember(ctx, tags[m.ID.Partition(len(tags))]+routingSalt+strconv.Itoa(b.results), m)
}

// remember adds the operation that stores the result of an Idempotency-Key in the partition of key.
func (b *batcher) remember(ctx context.Context, key string, m capture.Remembered) error {
	existed := byte(0)
	if m.Result.Existed {
		existed = 1
	}
	result := slices.Concat(m.ID[:], m.Fingerprint[:], []byte{existed}, []byte(m.Result.Details))
	return b.add(ctx, client.RememberOp(key, result, m.TTL), len(result))
}

// flush sends the batch. Retrying operations of unknown outcome is safe, because a restore writes one value per key.
func (b *batcher) flush(ctx context.Context) error {
	operations := b.operations
	b.operations = nil
	b.bytes = 0

	for began := time.Now(); len(operations) > 0; {
		attempt, cancel := context.WithTimeout(ctx, batchTimeout)
		results, err := b.client.Batch(attempt, buildBatch(operations))
		cancel()
		b.countKept(results)

		if err == nil {
			if b.checkResults != nil {
				return b.checkResults(results)
			}
			return nil
		}

		if len(results) > 0 && !slices.ContainsFunc(results, needsRetry) {
			return nil // all rejections were expected
		}
		if b.hasFailed != nil {
			b.hasFailed.Store(true)
		}

		switch {
		case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrPermissionDenied):
			return err
		case time.Since(began) > batchRetryTimeout:
			return fmt.Errorf("the cluster has not accepted a batch for %v: %w", batchRetryTimeout, err)
		case len(results) > 0 && b.checkResults == nil:
			// Retry only what has failed, because a client may have changed the other keys since.
			operations = failedOperations(operations, results)
		default:
			// Retry the whole batch, because its outcome is unknown, or because checkResults needs all results at once.
		}

		if b.checkRetry != nil {
			if err := b.checkRetry(ctx); err != nil {
				return err
			}
		}
		if !wait.Sleep(ctx, batchPause) {
			return errors.Join(ctx.Err(), err)
		}
	}
	return nil
}

// countKept adds to b.kept the puts that were skipped because their key had a value.
func (b *batcher) countKept(results []client.OpResult) {
	if b.kept == nil {
		return
	}
	for _, r := range results {
		if errors.Is(r.Err, client.ErrPreconditionFailed) {
			b.kept.Add(1)
		}
	}
}

func failedOperations(operations []operation, results []client.OpResult) (failed []operation) {
	for i, r := range results {
		if needsRetry(r) {
			failed = append(failed, operations[i])
		}
	}
	return failed
}

// needsRetry reports whether an operation has failed. A key that kept its existing value, whether a client's or
// that of an earlier attempt, has not failed. Neither has a second result for one Idempotency-Key, which two
// different transactions may have stored in two partitions.
func needsRetry(r client.OpResult) bool {
	var rejection *client.Error
	if errors.As(r.Err, &rejection) && rejection.Code == problemcode.IdempotencyKeyReused {
		return false
	}
	return r.Err != nil && !errors.Is(r.Err, client.ErrPreconditionFailed)
}
