package main

// A release runs redisWrites, and all later builds read that data. redisReads fits the archive of 0.2.0, so it never
// changes. Each later archive has its own copy of laterRedisReads, which may grow.
const (
	redisWrites = `
		HSET hash name Ada base64:field <"ü"> -> :2
		RPUSH list a "" ` + "\xff" + ` -> :3
		SADD set b a ` + "\xff" + ` -> :3
		ZADD zset inf a 1e-7 ` + "\xff" + ` -2 c -> :3`
	redisReads = `
		HGETALL hash -> ["name" "Ada" "base64:field" "<\"ü\">"]
		LRANGE list 0 -1 -> ["a" "" "\xff"]`
	laterRedisReads = `
		SMEMBERS set -> ["b" "a" "\xff"]
		ZRANGE zset 0 -1 WITHSCORES -> ["c" "-2" "\xff" "1e-7" "a" "inf"]`
)
