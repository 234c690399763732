package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// wait implements WAIT. It never blocks, because a write is acknowledged only once all in-sync replicas store it.
func (c *conn) wait(args [][]byte) resp.Reply {
	for i, arg := range args[1:] {
		isTimeout := i == len(args)-2
		switch n, ok := resp.ParseInt(arg); {
		case !ok && isTimeout:
			return resp.Error("ERR timeout is not an integer or out of range")
		case !ok:
			return errNotAnInteger.reply()
		case n < 0 && isTimeout:
			return resp.Error("ERR timeout is negative")
		}
	}

	m := c.server.backend.Map()
	if c.pipeline.lastWrite == notWritten && m != nil { // no replica lacks a write of this connection
		return resp.Int(m.Settings.ReplicationFactor - 1)
	}
	if c.pipeline.lastWrite == notWritten || c.pipeline.lastWrite == inDoubt {
		return resp.Int(0)
	}
	return resp.Int(int(c.pipeline.lastWrite) - 1) // WAIT does not count the primary
}

// waitAOF implements WAITAOF. It never blocks either, because all replicas sync a write before it is acknowledged.
func (c *conn) waitAOF(args [][]byte) resp.Reply {
	replicas := c.wait(args)
	if replicas.IsError() {
		return replicas
	}
	isSyncedByPrimary := c.pipeline.lastWrite != inDoubt
	return resp.Array(resp.Bool(isSyncedByPrimary), replicas)
}
