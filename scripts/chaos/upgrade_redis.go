package main

import (
	"context"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// exactWatchVersion is the cluster version from which a WATCH of a missing key misses no change. A binary that knows it
// also keeps the order of pipelines, whichever version its cluster has.
const exactWatchVersion partition.ClusterVersion = 5

func (p *binary) lacksOrder() bool { return p.clusterVersion < exactWatchVersion }

func (n *nemesis) lacksOrder(m *cluster.Member) bool {
	_, found := n.unordered.Load(m)
	return found
}

// expectOldGuarantees makes the clients demand only what the old binary promises. They must not have started.
func (u *upgrade) expectOldGuarantees() {
	u.mirrors.MayBeTorn.Store(u.old.clusterVersion < partition.ClusterVersion6)
	if !u.old.lacksOrder() {
		return
	}
	u.lacksExactWatch.Store(true)
	for _, m := range u.cluster.Nodes {
		u.unordered.Store(m, true)
	}
}

// With -types, an upgrade runs these Redis commands beside its load. They show that collections survive it.
const (
	redisWrites = `
		DEL upgrade:list -> :...
		HSET upgrade:hash name Ada -> :...
		RPUSH upgrade:list a b -> :2
		SET redis-db/1/upgrade old -> +OK
		SADD upgrade:set a -> :...
		SELECT 1 -> +OK
		ZADD upgrade:hash 2 b 1.5 a -> :...`
	redisReads = `
		HGETALL upgrade:hash -> ["name" "Ada"]
		LRANGE upgrade:list 0 -1 -> ["a" "b"]
		GET redis-db/1/upgrade -> "old"
		SMEMBERS upgrade:set -> ["a"]
		SELECT 1 -> +OK
		GET upgrade -> nil
		ZRANGE upgrade:hash 0 -1 WITHSCORES -> ["a" "1.5" "b" "2"]`
	// redisDeletions leaves only keys that the history has, because the last check lists all.
	redisDeletions = `
		DEL upgrade:hash upgrade:list upgrade:set redis-db/1/upgrade -> :...
		SELECT 1 -> +OK
		FLUSHDB -> +OK`
)

// runRedis sends a script to a node until all replies are right.
func (u *upgrade) runRedis(ctx context.Context, script string) error {
	if !u.flags.Types {
		return nil
	}
	return await(ctx, u.cluster, "the Redis commands get the right replies", func(ctx context.Context) error {
		return u.cluster.RunRedis(ctx, u.anyNode(), script)
	})
}
