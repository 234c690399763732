package main

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A release runs redisWrites. All later builds run redisReads on that data, so neither script changes.
const (
	redisWrites = `
		HSET hash name Ada base64:field <"ü"> -> :2
		RPUSH list a "" ` + "\xff" + ` -> :3`
	redisReads = `
		HGETALL hash -> ["name" "Ada" "base64:field" "<\"ü\">"]
		LRANGE list 0 -1 -> ["a" "" "\xff"]`
)

// runRedis sends the commands of a script to the node, and checks the replies.
func runRedis(ctx context.Context, c *cluster.Cluster, script string) error {
	conn, err := c.Client.DialHTTP(ctx, "tcp", c.Nodes[0].RedisAddr) // both ports have the same certificate
	if err != nil {
		return err
	}
	defer conn.Close()
	return redistest.NewConn(conn).Run(script)
}
