package processtest

import (
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// These scripts write, read and delete a collection of each type.
const (
	collectionKeys   = 4
	collectionWrites = `
		HSET dir/hash a 1 base64: <"ü"> -> :2
		RPUSH dir/list a "" a           -> :3
		SADD dir/set b a ` + "\xff" + ` -> :3
		ZADD dir/zset inf a 0.1 ` + "\xff" + ` -> :2`
	collectionReads = `
		HGETALL dir/hash                -> ["a" "1" "base64:" "<\"ü\">"]
		LRANGE dir/list 0 -1            -> ["a" "" "a"]
		SMEMBERS dir/set                -> ["b" "a" "\xff"]
		ZRANGE dir/zset 0 -1 WITHSCORES -> ["\xff" "0.1" "a" "inf"]`
	collectionDeletes = "DEL dir/hash dir/list dir/set dir/zset -> :4"
)

// withRedis gives the nodes of a cluster the Redis ports, and a timeout that outlasts a pause.
func withRedis(o cluster.Options) cluster.Options {
	o.Redis = true
	o.NodeFlags = append(o.NodeFlags, "--redis-timeout", time.Minute.String())
	return o
}
