package processtest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// lockExtensions contains the ways in which Redis clients extend a lock. The scripts write as those of the libraries do.
var lockExtensions = map[string][]string{
	"PEXPIRE":    {"PEXPIRE", "a", "600000"},
	"PEXPIRE GT": {"PEXPIRE", "a", "900000", "GT"},
	"GETEX":      {"GETEX", "a", "PX", "600000"},
	"SET IFEQ":   {"SET", "a", "me", "IFEQ", "me", "PX", "600000"},
	"redsync and redis-py": {"EVAL",
		`assert(redis.call("get", KEYS[1]) == "me") return redis.call("pexpire", KEYS[1], 600000)`, "1", "a"},
	"node-redlock, across partitions": {"EVAL",
		`for _, key in ipairs(KEYS) do redis.call("set", key, redis.call("get", key), "PX", 600000) end`, "3", "a", "b", "c"},
	"Redisson": {"EVAL",
		`assert(redis.call("hexists", KEYS[1], "me") == 1) return redis.call("pexpire", KEYS[1], 600000)`, "1", "hash"},
	"Symfony": {"EVAL",
		`redis.call("zadd", KEYS[1], 1800000654321, "me") return redis.call("pexpire", KEYS[1], 600000)`, "1", "zset"},
}

// Database 1 has nearly all data when the disk fills. The status names it, and other clients can extend their locks
// until the reserve is nearly gone too.
func TestLocksAreExtendedOnFullDisk(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	c, disks := startOnDisks(t, cluster.Options{
		Coordinators: 1, Nodes: 1, Partitions: 4, Redis: true, NodeFlags: []string{"--disk-reserve", "1GiB", "--redis-timeout", "1m"},
	})
	user := newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...)
	hasty := newClient(t, client.Config{Timeout: 900 * time.Millisecond}, c.Nodes...) // clients retry a 507 until their timeout
	conn, err := redistest.Dial(t.Context(), c.Nodes[0].RedisAddr)
	must(t, err)
	defer conn.Close()
	do := func(name string, command ...string) {
		t.Helper()
		if reply, err := conn.Do(command...); err != nil || reply.Code() != "" {
			t.Errorf("%s: got %v, %v", name, reply, err)
		}
	}

	for _, command := range []string{
		"SELECT 1", "SETRANGE page 1000000 x", "SELECT 0", "SETEX a 600 me", "SETEX b 600 me", "SETEX c 600 me",
		"HSET hash me 1", "EXPIRE hash 600", "ZADD zset 1800000123456 me", "EXPIRE zset 600",
	} {
		do(command, strings.Fields(command)...)
	}
	held, err := lock.Acquire(t.Context(), user, "job", lock.Options{TTL: 15 * time.Second})
	must(t, err)
	disk := disks.Faults("n1")
	disk.Resize(disk.Used() + 512<<20)
	waitForRejections(t, hasty)

	for name, command := range lockExtensions {
		do(name, command...)
	}
	_, err = user.Touch(t.Context(), "a", time.Hour)
	must(t, err)
	before, err := user.Get(t.Context(), "{job}lock")
	must(t, err)
	waitUntil(t, time.Minute, "package lock renews its lock", func() error {
		after, err := user.Get(t.Context(), "{job}lock")
		must(t, err)
		if after.ETag == before.ETag {
			return errors.New("the lock is unchanged")
		}
		return nil
	})

	waitUntil(t, time.Minute, "the status names the database", func() error {
		if _, out := holdfast(t, c.Nodes, "status"); !strings.Contains(out, "% in database 1") {
			return errors.New(out)
		}
		return nil
	})

	disk.Resize(disk.Used() + 64<<20)
	waitUntil(t, time.Minute, "the rest of the reserve is left to deletes", func() error {
		if _, err := hasty.Touch(t.Context(), "a", time.Hour); !isDiskFull(err) {
			return fmt.Errorf("touch: %w", err)
		}
		return nil
	})
	must(t, held.Release(t.Context()))
}
