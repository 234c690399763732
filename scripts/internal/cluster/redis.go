package cluster

import (
	"context"
	"net"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// RunRedis sends the commands of a script to a node's Redis port, and checks the replies. See [redistest.ParseScript].
func (c *Cluster) RunRedis(ctx context.Context, node *Member, script string) error {
	dial := new(net.Dialer).DialContext
	if c.Client != nil {
		dial = c.Client.DialHTTP // both ports have the same certificate
	}
	conn, err := dial(ctx, "tcp", node.RedisAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	return redistest.NewConn(conn).Run(script)
}
