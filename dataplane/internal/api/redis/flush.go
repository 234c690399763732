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

// flushVerbs are what a flush needs for its scope, like a deletion by prefix over HTTP.
const flushVerbs = access.List | access.Write

var errFlushDisabled = unsupported(status.UnsupportedDisabled, "FLUSHDB and FLUSHALL are disabled by the node's flag --redis-disable-flush")

// flush runs FLUSHDB and FLUSHALL.
func (c *conn) flush(args [][]byte) resp.Reply {
	if !isFlushMode(args[1:]) {
		return errSyntax.reply()
	}
	if c.server.limits.DisableFlush {
		return c.errorReply(errFlushDisabled, severalSlots)
	}
	if c.pipeline.hasFailed || c.pipeline.moved != nil {
		return c.errorReply(errEarlierFailure, severalSlots)
	}
	s := c.matching(everyKey)
	noted := request.DeletedRange{
		Caller: c.client.session.Name(), Address: transport.SourceNetwork(c.client.addr), Command: fmt.Sprint("FLUSHDB in database ", c.client.database),
	}
	if is(args[0], "flushall") {
		s = scope{hasAll: true}
		noted.Command = "FLUSHALL"
	}
	return c.forKeyspace(flushVerbs, s, func(k *keyspace) (resp.Reply, error) {
		j := job{server: c.server, slot: severalSlots}
		began := time.Now()
		err := c.deleteAll(k, &j, &noted.Keys)
		noted.Took = time.Since(began)
		noted.HasFailed = err != nil
		c.server.requests.Deletions.Add(noted)
		if err != nil && j.written != notWritten {
			j.written = inDoubt
			err = errPartial
		}
		c.pipeline.lastWrite = cmp.Or(j.written, c.pipeline.lastWrite)
		return resp.OK, err
	})
}

// deleteAll deletes the keys page by page. Each page has the timeout of a command, and is authorized against the
// newest RBAC policy. deleted counts the keys that had a value.
func (c *conn) deleteAll(k *keyspace, j *job, deleted *int64) error {
	session := c.client.session
	for after := []byte(nil); ; k.call = c.newCall() {
		page, err := k.list(k.partitions, after, maxOperations)
		if err == nil {
			err = k.memory.reserve(page.Bytes() + len(page.Items)*placeBytes)
		}
		if err == nil {
			err = c.deleteKeys(k.deletionsOf(&page), j, deleted)
		}
		if err != nil || !page.More {
			return err
		}
		if err = cmp.Or(session.Renew(), session.Check(k.permission(flushVerbs))); err != nil {
			return denied(err)
		}
		after = lastKey(&page)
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
// is likely to meet an overload. It stops at an unknown outcome: that deletion could follow the reply.
func (c *conn) deleteKeys(ops []replica.Operation, j *job, deleted *int64) error {
	for len(ops) > 0 {
		results := make([]request.Result, len(ops))
		call := c.newCall()
		call.Do(ops, results)
		var again []replica.Operation
		var retryable, final error
		for i := range ops {
			if _, err := j.resultOf(&ops[i], &results[i]); isRetryable(err) {
				again = append(again, replica.Operation{Action: replica.Delete, Key: ops[i].Key})
				retryable = err
			} else if err != nil {
				final = err
			} else if results[i].Response.Result.Existed {
				*deleted++
			}
		}
		if final != nil || len(again) == len(ops) {
			return cmp.Or(final, retryable)
		}
		ops = again
	}
	return nil
}

func isFlushMode(args [][]byte) bool {
	return len(args) == 0 || (len(args) == 1 && (is(args[0], "sync") || is(args[0], "async")))
}
