package main

import (
	"context"

	"github.com/holdfast-io/holdfast/partition"
)

// With -types, an upgrade runs these Redis commands beside its load. They show that collections survive it, and that no node stores
// what 0.2.0 cannot read before cluster version 3.
const (
	redisWritesOfVersion2 = `
		DEL upgrade:list -> :...
		HSET upgrade:hash name Ada -> :...
		RPUSH upgrade:list a b -> :2
		SET redis-db/1/upgrade old -> +OK`
	redisReadsOfVersion2 = `
		HGETALL upgrade:hash -> ["name" "Ada"]
		LRANGE upgrade:list 0 -1 -> ["a" "b"]
		GET redis-db/1/upgrade -> "old"`
	redisRejectionsOfVersion2 = `
		SADD upgrade:set a -> -UNSUPPORTED ...
		ZADD upgrade:zset 1 a -> -UNSUPPORTED ...
		SELECT 1 -> -UNSUPPORTED ...`
	redisWritesOfVersion3 = `
		SADD upgrade:set a -> :...
		SELECT 1 -> +OK
		ZADD upgrade:hash 2 b 1.5 a -> :...`
	redisReadsOfVersion3 = `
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

// checkRedisBeforeFinish checks a cluster whose processes all run a binary.
func (u *upgrade) checkRedisBeforeFinish(ctx context.Context, p *binary) error {
	if u.old.clusterVersion < partition.ClusterVersion3 && p.clusterVersion >= partition.ClusterVersion3 {
		return u.runRedis(ctx, redisReadsOfVersion2+redisRejectionsOfVersion2)
	}
	return u.runRedis(ctx, redisReadsOfVersion2)
}
