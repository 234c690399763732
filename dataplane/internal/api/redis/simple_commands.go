package redis

import (
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

func replyOK(*conn, [][]byte) resp.Reply { return resp.OK }

// ping fails while the node can serve no key, because load balancers use it as their health check. It succeeds during a
// shutdown, when the node still serves and a failed PING would make connection pools fail their commands.
func ping(c *conn, args [][]byte) resp.Reply {
	if len(args) > 2 {
		return wrongArity("ping").reply()
	}

	backend := c.server.backend
	if backend.Fenced() != nil || c.server.requests.ServesNoKey() {
		c.stopReading() // a load balancer sends the next connection to another node
		return resp.Error("CLUSTERDOWN this node can serve no key; use another node. See /readyz?serving=true for the reason")
	}
	if m := backend.Map(); m == nil || !m.Placed() {
		return resp.Error("LOADING this node has no partitions yet; see /readyz for the reason")
	}

	if len(args) == 2 {
		return resp.Bytes(args[1])
	}
	return resp.Status("PONG")
}

func echo(_ *conn, args [][]byte) resp.Reply { return resp.Bytes(args[1]) }

func clusterTime(c *conn, _ [][]byte) resp.Reply {
	return timeReply(c.server.requests.ClusterClock.Now())
}

func timeReply(now time.Time) resp.Reply {
	return resp.Array(resp.Text(strconv.FormatInt(now.Unix(), 10)), resp.Text(strconv.Itoa(now.Nanosecond()/1000)))
}

// functionFlush does nothing, because there are no functions. It exists for the test suites that begin with it.
func functionFlush(_ *conn, args [][]byte) resp.Reply {
	if !isFlushMode(args[2:]) {
		return resp.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	}
	return resp.OK
}
