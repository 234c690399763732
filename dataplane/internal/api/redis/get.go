package redis

import (
	"bytes"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A GET that waits for no other command runs to completion before the next command is read. It passes the checks of
// dispatch like any command, but needs no copy of its key, no reserved memory, no job and no deadline. That saves a
// fifth of its CPU time.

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
	return c.reader.Read(limits)
}

// getAtOnce replies to a GET from this node's replica. If the value is large or not a string, or if the primary must
// serve it, the GET begins a pipeline instead.
func (c *conn) getAtOnce(p *plan, slot int) {
	var result request.Result
	c.get.Key = p.keys[0]
	const concurrentCommands = 1
	c.get.MaxValueSize = c.memory.takeShare(concurrentCommands)
	isPipelined := c.reader.IsInsideCommand()
	c.server.requests.ReadLocal(c.client.addr, isPipelined, &c.get, &result)
	c.get.Key = nil

	switch response := &result.Response; {
	case response.Outcome == replica.NotFound:
		c.output.WriteReply(&resp.Null)
	case response.Outcome == replica.Found && response.OmittedSize == 0 && !response.Format.IsCollection():
		reply := resp.Bytes(response.Value)
		c.memory.noteValues(len(response.Value))
		c.output.WriteReply(&reply)
	default:
		p.keys = [][]byte{bytes.Clone(p.keys[0])} // the key may point into the read buffer
		c.pipeline.add(job{plan: *p, slot: slot})

		// The pipeline continues from this result. It was empty, so the first result belongs to the new job.
		c.pipeline.round.results = append(c.pipeline.round.results, result)
	}
}
