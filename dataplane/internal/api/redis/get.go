package redis

import (
	"bytes"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A GET that waits for no other command passes the checks of dispatch like any command, but needs no copy of its key,
// no reserved memory, no job and no deadline. That saves a fifth of its CPU time.
//
// Consecutive GETs in the read buffer form a batch, whose lease checks share one reading of the clock. The batch
// contains only keys, and runs before the connection reads from its socket or handles anything else.

// getBatch contains the GETs that have been accepted but have not run. An idle connection holds none.
type getBatch struct {
	plan  plan // the plans of GETs differ only in their keys
	count int
	ops   [replica.MaxBatchReads]replica.Operation // the keys may point into the read buffer
	slots [replica.MaxBatchReads]int
}

// maxBatchedKey is the length in bytes above which a key ends its batch. Outside database 0 the keys are copies, for
// which no memory is reserved.
const maxBatchedKey = 128

var getBatches = sync.Pool{New: func() any { return new(getBatch) }}

// canGetAtOnce reports whether a GET would be independent of all earlier commands.
func (c *conn) canGetAtOnce() bool {
	isInTransaction := c.multi.isOpen || c.multi.hasWatchedKeys()
	return c.pipeline.isEmpty() && !c.pipeline.hasFailed && !isInTransaction
}

// readCommand returns the next command. The arguments of a GET for getAtOnce may point into the read buffer.
func (c *conn) readCommand(limits resp.Limits) ([][]byte, error) {
	if err := c.reader.Await(); err != nil {
		return nil, err
	}
	if c.canGetAtOnce() {
		if args := c.reader.BorrowPair("get", limits); args != nil {
			return args, nil
		}
	}
	c.runGets()
	return c.reader.Read(limits)
}

// getAtOnce adds a GET to the batch, and runs the batch unless another GET may join.
func (c *conn) getAtOnce(p *plan, slot int) {
	const concurrentCommands = 1 // the replica ends a batch at the first large value
	share := c.memory.takeShare(concurrentCommands)
	if c.gets == nil && !c.reader.IsInsideCommand() {
		c.getAlone(p, slot, share)
		return
	}

	if c.gets == nil {
		c.gets = getBatches.Get().(*getBatch)
		c.gets.plan = *p
		c.gets.plan.keys = nil
	}

	b := c.gets
	op := &b.ops[b.count]
	op.Action = replica.Get
	op.Key = p.keys[0]
	op.MaxValueSize = share
	b.slots[b.count] = slot
	b.count++

	if b.count == len(b.ops) || len(op.Key) > maxBatchedKey || !c.reader.IsInsideCommand() {
		c.runGets()
	}
}

// getAlone is like runGets for a GET that no other command follows. As a batch of one, it would take 5 % more CPU time,
// because it would pay for the pool, the lists and the callbacks of a batch without sharing a reading of the clock.
func (c *conn) getAlone(p *plan, slot, share int) {
	var result request.Result
	c.get.Key = p.keys[0]
	c.get.MaxValueSize = share
	c.server.requests.ReadLocal(c.client.addr, &c.get, &result)
	c.get.Key = nil

	if !c.replyToGet(p.keys[0], &result.Response) {
		c.addGet(p, p.keys[0], slot)
		c.pipeline.round.results = append(c.pipeline.round.results, result)
	}
}

// runGets replies to the batch from this node's replicas. If a value is large, or if the primary must serve it, that
// GET and the later ones begin a pipeline instead.
func (c *conn) runGets() {
	b := c.gets
	if b == nil {
		return
	}
	c.gets = nil

	next := 0
	for next < b.count && c.pipeline.isEmpty() {
		c.server.requests.ReadPipelined(c.client.addr, b.ops[next:b.count], func(result request.Result) bool {
			if !c.replyToGet(b.ops[next].Key, &result.Response) {
				c.addGet(&b.plan, b.ops[next].Key, b.slots[next])
				// The pipeline continues from this result. It was empty, so the first result belongs to the new job.
				c.pipeline.round.results = append(c.pipeline.round.results, result)
			}
			next++
			return c.pipeline.isEmpty()
		})
	}
	for ; next < b.count; next++ {
		c.addGet(&b.plan, b.ops[next].Key, b.slots[next])
	}

	for i := range b.count {
		b.ops[i].Key = nil
	}
	b.count = 0
	getBatches.Put(b)
}

// replyToGet writes the reply if the response is sufficient, and reports whether it was.
func (c *conn) replyToGet(key []byte, response *replica.Response) bool {
	switch {
	case response.Outcome == replica.NotFound:
		c.output.WriteReply(&resp.Null)
	case response.Outcome != replica.Found || response.OmittedSize > 0:
		return false
	case response.Format.IsCollection():
		reply := errWrongType.reply()
		c.output.WriteReply(&reply)
	default:
		reply := resp.Bytes(response.Value)
		c.memory.noteValues(len(response.Value))
		c.output.WriteReply(&reply)
	}

	if c.isLogged {
		c.logLocalGet(key)
	}
	return true
}

// addGet moves a GET to the pipeline, which accounts for the copy of its key.
func (c *conn) addGet(p *plan, key []byte, slot int) {
	j := job{plan: *p, slot: slot}
	j.keys = [][]byte{bytes.Clone(key)}
	c.memory.command = len(j.keys[0])
	c.pipeline.add(&j)
}
