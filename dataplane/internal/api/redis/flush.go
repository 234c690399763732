package redis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport"
)

// flushVerbs are the permissions that a flush requires for its scope, the same as for a deletion by prefix over HTTP.
const flushVerbs = access.List | access.Write

var errFlushDisabled = unsupported(status.UnsupportedDisabled,
	"FLUSHDB and FLUSHALL are disabled by the node's flag --redis-disable-flush")

// flush runs FLUSHDB and FLUSHALL.
func (c *conn) flush(args [][]byte) resp.Reply {
	if !isFlushMode(args[1:]) {
		return errSyntax.reply()
	}
	if c.server.limits.DisableFlush {
		return c.errorReplyWithoutMoved(errFlushDisabled)
	}
	if c.pipeline.hasFailed || c.pipeline.moved != nil { // the flush must not overtake a command that will be retried
		return c.errorReplyWithoutMoved(errEarlierFailure)
	}

	s := c.matching(everyKey)
	record := request.DeletedRange{
		Caller:  c.client.session.Name(),
		Address: transport.SourceNetwork(c.client.addr),
		Command: fmt.Sprint("FLUSHDB in database ", c.client.database),
	}
	if is(args[0], "flushall") {
		s = scope{isEverything: true}
		record.Command = "FLUSHALL"
	}

	return c.forKeyspace(flushVerbs, s, func(k *keyspace) (resp.Reply, error) {
		return resp.OK, c.flushKeyspace(k, record)
	})
}

// flushKeyspace deletes the keys, and adds the completed record to the node's deletions. It returns errPartial if it
// fails after it may have deleted some keys.
func (c *conn) flushKeyspace(k *keyspace, record request.DeletedRange) error {
	written := notWritten
	began := time.Now()
	deleted, err := c.deleteAll(k, &written)
	record.Keys = deleted
	record.Took = time.Since(began)
	record.HasFailed = err != nil
	c.server.requests.Deletions.Add(record)

	if written == notWritten {
		return err
	}
	if err != nil {
		c.pipeline.lastWrite = inDoubt
		return errPartial
	}
	c.pipeline.lastWrite = written
	return nil
}

// deleteAll deletes the keys page by page, and returns how many it has deleted, even after an error. Each page is
// allowed the full timeout of a command, and is authorized against the newest RBAC policy.
func (c *conn) deleteAll(k *keyspace, written *durability) (int64, error) {
	session := c.client.session
	var total int64
	var after []byte
	for {
		page, err := k.list(k.partitions, after, maxOperations)
		if err != nil {
			return total, err
		}
		if err = k.memory.reserve(page.Bytes() + len(page.Items)*placeBytes); err != nil {
			return total, err
		}

		deleted, err := c.deleteKeys(k.deletionsOf(&page), written)
		total += deleted
		if err != nil {
			return total, err
		}
		if !page.More {
			return total, nil
		}

		if err = cmp.Or(session.Renew(), session.Check(k.permission(flushVerbs))); err != nil {
			return total, denied(err)
		}
		after = lastKey(&page)
		k.call = c.newCall()
	}
}

func (k *keyspace) deletionsOf(page *listing.Page) (ops []replica.Operation) {
	for i := range page.Items {
		if _, ok := k.match(page.Items[i].Name); ok {
			ops = append(ops, replica.Operation{Action: replica.Delete, Key: page.Items[i].Name})
		}
	}
	return ops
}

// deleteKeys runs deletions. It retries those that were not applied as long as others succeed, because a long flush
// is likely to meet an overload. It stops at an unknown outcome, since that deletion could take effect after the reply.
// It returns how many keys it has deleted, even after an error.
func (c *conn) deleteKeys(ops []replica.Operation, written *durability) (int64, error) {
	var deleted int64
	for len(ops) > 0 {
		attempt := c.attemptDeletions(ops, written)
		deleted += attempt.deleted
		if attempt.fatalErr != nil {
			return deleted, attempt.fatalErr
		}
		if len(attempt.retries) == len(ops) { // no deletion has succeeded
			return deleted, attempt.retryableErr
		}
		ops = attempt.retries
	}
	return deleted, nil
}

// deletionAttempt is the result of sending some deletions once.
type deletionAttempt struct {
	deleted      int64               // the number of keys that existed and were deleted
	retries      []replica.Operation // the deletions that were not applied, and are safe to retry
	retryableErr error               // the error of the last of those
	fatalErr     error               // the last error of any other kind
}

func (c *conn) attemptDeletions(ops []replica.Operation, written *durability) (a deletionAttempt) {
	results := make([]request.Result, len(ops))
	call := c.newCall()
	call.Do(ops, results)

	for i := range ops {
		written.note(&results[i])
		err := failed(results[i].Failure)
		switch {
		case isRetryable(err):
			a.retries = append(a.retries, replica.Operation{Action: replica.Delete, Key: ops[i].Key})
			a.retryableErr = err
		case err != nil:
			a.fatalErr = err
		case results[i].Response.Result.Existed:
			a.deleted++
		}
	}
	return a
}

// isFlushMode reports whether args is empty, SYNC or ASYNC.
func isFlushMode(args [][]byte) bool {
	if len(args) == 0 {
		return true
	}
	return len(args) == 1 && (is(args[0], "sync") || is(args[0], "async"))
}
