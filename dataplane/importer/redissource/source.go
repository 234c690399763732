// Package redissource reads the keys of a Redis server or cluster as records for an import, and checks whether the
// application that uses the server can use Holdfast. "holdfast import" calls it. It never writes to the source.
// See DESIGN.md.
//
// This package is not a supported API: it may change in any release.
package redissource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/gomodule/redigo/redis"

	"github.com/holdfast-io/holdfast/partition/database"
)

// maxProbedDatabases limits the search for databases without INFO, because a proxy may accept any number.
const maxProbedDatabases = 1024

// Source is a Redis server or cluster. It holds no connection between calls.
type Source struct {
	endpoint
	product   string // such as "redis 7.0.15"
	isCluster bool
	isReplica bool     // the source is a standalone replica
	shards    []*shard // the servers whose keys are read
	replicas  []string // the replicas of a cluster, from which only statistics are read
}

// shard is a standalone server, or a primary of a cluster.
type shard struct {
	addr      string
	id        string      // the ID of a primary
	slots     []int       // the slots of a primary
	databases map[int]int // the number of keys in each database that is read
}

// New checks a configuration. The caller must call Discover next.
func New(config Config) (*Source, error) {
	e, err := config.parse()
	if err != nil {
		return nil, err
	}
	return &Source{endpoint: e}, nil
}

// Discover finds the servers of the source, and their databases.
func (s *Source) Discover(ctx context.Context) error {
	if err := s.withConn(ctx, s.addr, s.findServers); err != nil {
		wasDisconnected := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
		if wasDisconnected && !s.usesTLS() {
			return fmt.Errorf("%w; if the server needs TLS, begin the URL with rediss://", err)
		}
		return err
	}

	return s.forEachShard(ctx, func(c conn, sh *shard) (err error) {
		if err = s.checkSlots(c, sh); err != nil {
			return err
		}
		sh.databases, err = s.findDatabases(c)
		return err
	})
}

// forEachShard calls use with a new connection to each shard, and stops at the first error.
func (s *Source) forEachShard(ctx context.Context, use func(conn, *shard) error) error {
	for _, sh := range s.shards {
		if err := s.withConn(ctx, sh.addr, func(c conn) error { return use(c, sh) }); err != nil {
			return err
		}
	}
	return nil
}

// String describes the source, without credentials.
func (s *Source) String() string {
	text := s.product + " at " + s.addr
	switch {
	case s.isCluster:
		text += fmt.Sprintf(", a cluster of %d shards", len(s.shards))
	case s.isReplica:
		text += ", a replica"
	}
	if s.database != allDatabases {
		text += fmt.Sprintf(", database %d", s.database)
	}
	return text
}

// Keys returns the number of keys that Discover has counted.
func (s *Source) Keys() (keys int) {
	for _, sh := range s.shards {
		for _, n := range sh.databases {
			keys += n
		}
	}
	return keys
}

// Databases returns the databases that an import writes: the one that the URL names, or else those with keys.
func (s *Source) Databases() (all []database.Number) {
	for n := range database.Number(database.Count) {
		hasKeys := slices.ContainsFunc(s.shards, func(sh *shard) bool { return sh.databases[int(n)] > 0 })
		if hasKeys || int(n) == s.database {
			all = append(all, n)
		}
	}
	return all
}

// findServers asks the server in the URL whether it is standalone or part of a cluster, and records the shards.
func (s *Source) findServers(c conn) error {
	hello, err := c.hello()
	if err != nil {
		return err
	}
	s.product = strings.TrimSpace(cmp.Or(hello["server"], "redis") + " " + hello["version"])

	switch mode := hello["mode"]; mode {
	case "sentinel":
		return ConfigError{errors.New("the server is a Sentinel: name the primary or a replica")}
	case "cluster", "": // a server that withholds its mode may belong to a cluster
		slots, err := redis.Values(c.do("cluster", "slots"))
		if err == nil {
			return s.addCluster(slots)
		}
		// Mistaking a cluster's node for a standalone server would hide the other shards.
		if mode == "cluster" || !(lacksCommand(err) || isDisabled(err)) {
			return err
		}
	}

	s.shards = []*shard{{addr: s.addr}}
	s.isReplica = hello["role"] == "replica" || hello["role"] == "slave"
	return checkReplication(c)
}

// checkReplication rejects a replica without a link to its primary. Such a replica serves old keys, or none.
func checkReplication(c conn) error {
	info, err := c.info("replication")
	if err != nil {
		return err
	}
	if info["master_link_status"] == "down" {
		return errors.New("the replica has no link to its primary, so its keys may be old or missing; " +
			"wait for the link, or name the primary")
	}
	return nil
}

// findDatabases counts the keys of the databases that the URL asks for.
func (s *Source) findDatabases(c conn) (map[int]int, error) {
	if s.database == allDatabases {
		return listDatabases(c)
	}

	if err := c.selectDatabase(s.database); err != nil {
		return nil, err
	}
	keys, err := redis.Int(c.do("dbsize"))
	return map[int]int{s.database: keys}, err
}

// listDatabases counts the keys of all databases. It rejects a server that is still loading, or is a Holdfast node.
func listDatabases(c conn) (map[int]int, error) {
	info, err := c.info("default")
	if err != nil {
		return nil, err
	}
	if info["server_name"] == "holdfast" {
		return nil, ConfigError{errors.New("the server is a node of Holdfast: " +
			"copy its keys with holdfast export | holdfast import")}
	}
	if info["loading"] == "1" { // INFO lists only the databases that are loaded already
		return nil, errors.New("the server is loading its keys; repeat the import when it has finished")
	}

	databases := map[int]int{}
	for name, counts := range info.withPrefix("db") {
		n, err := strconv.Atoi(name)
		if err != nil {
			continue // another field begins with "db"
		}
		if n < 0 {
			return nil, malformed("INFO lists the database %d", n)
		}
		databases[n] = counts.number("keys")
	}
	if len(databases) == 0 { // the server is empty, or withholds INFO
		return probeDatabases(c)
	}
	return databases, nil
}

// probeDatabases counts keys without INFO, by selecting one database after another until the server rejects one.
func probeDatabases(c conn) (map[int]int, error) {
	databases := map[int]int{}
	for n := range maxProbedDatabases {
		err := c.selectDatabase(n)
		if lacksDatabase(err) {
			break
		}
		if err != nil {
			return nil, err
		}

		keys, err := redis.Int(c.do("dbsize"))
		if err != nil {
			return nil, err
		}
		databases[n] = keys
	}
	return databases, nil
}

// Read calls visit for each key that exists during the whole call. As with SCAN, a key may come twice.
func (s *Source) Read(ctx context.Context, visit func(Key)) error {
	err := s.forEachShard(ctx, func(c conn, sh *shard) error {
		r := reader{conn: c, visit: visit}
		for _, n := range slices.Sorted(maps.Keys(sh.databases)) {
			if err := r.readDatabase(n); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return s.checkUnchanged(ctx)
}

// checkUnchanged fails if Read may have missed keys, because a replica has lost its primary, or because slots have
// moved. A slot can move from a shard that has not been read yet to one that has been read already.
func (s *Source) checkUnchanged(ctx context.Context) error {
	return s.forEachShard(ctx, func(c conn, sh *shard) error {
		if err := s.checkSlots(c, sh); err != nil {
			return err
		}
		return checkReplication(c)
	})
}
