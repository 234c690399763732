// Package redissource reads the keys of a Redis server or cluster as records for an import, and checks whether the
// application that uses the server can use Holdfast. holdfast import calls it. It never writes to the source.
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
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-io/holdfast/partition"
)

// maxProbedDatabases limits the search for databases without INFO, because a proxy may accept any number.
const maxProbedDatabases = 1024

var errResharding = errors.New("the cluster moves slots or has had a failover, so keys may be missing; repeat the import when the cluster is stable")

// Source is a Redis server or cluster. It holds no connection between calls.
type Source struct {
	endpoint
	product   string // such as "redis 7.0.15"
	isCluster bool
	isReplica bool     // the source is a standalone replica
	shards    []*shard // the servers whose keys are read
	replicas  []string // the replicas of a cluster, which only have statistics of interest
}

// shard is a standalone server, or a primary of a cluster.
type shard struct {
	addr      string
	slots     string      // the slots of a primary, as CLUSTER NODES lists them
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
	if err := s.withConn(ctx, s.addr, func(c conn) error { return s.findServers(ctx, c) }); err != nil {
		return err
	}
	for _, sh := range s.shards {
		err := s.withConn(ctx, sh.addr, func(c conn) (err error) {
			if sh.slots, err = s.ownSlots(ctx, c); err != nil {
				return err
			}
			sh.databases, err = s.findDatabases(ctx, c)
			return err
		})
		if err != nil {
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

func (s *Source) findServers(ctx context.Context, c conn) error {
	hello, err := c.hello(ctx)
	if s.tls == nil && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) {
		return fmt.Errorf("%w; if the server needs TLS, begin the URL with rediss://", err)
	}
	if err != nil {
		return err
	}
	s.product = strings.TrimSpace(cmp.Or(hello["server"], "redis") + " " + hello["version"])
	switch mode := hello["mode"]; mode {
	case "sentinel":
		return ConfigError{errors.New("the server is a Sentinel: name the primary or a replica")}
	case "cluster", "":
		slots, err := c.ClusterSlots(ctx).Result()
		if err == nil {
			return s.addCluster(slots)
		}
		if mode == "cluster" || !isMissing(err) { // a node that is taken for a standalone server would hide the other shards
			return err
		}
	}
	s.shards = []*shard{{addr: s.addr}}
	s.isReplica = hello["role"] == "replica"
	return checkReplication(ctx, c)
}

func (s *Source) addCluster(slots []redis.ClusterSlot) error {
	s.isCluster = true
	isKnown := map[string]bool{}
	for _, slot := range slots {
		for i, node := range slot.Nodes {
			addr := node.Addr
			if host, port, _ := net.SplitHostPort(addr); host == "" { // the node does not know its own address
				addr = net.JoinHostPort(hostOf(s.addr), port)
			}
			switch {
			case isKnown[addr]:
			case i == 0:
				s.shards = append(s.shards, &shard{addr: addr})
			default:
				s.replicas = append(s.replicas, addr)
			}
			isKnown[addr] = true
		}
	}
	if len(s.shards) == 0 {
		return errors.New("the node belongs to no cluster with slots")
	}
	return nil
}

// checkReplication rejects a replica without a link to its primary. Such a replica serves old keys, or none.
func checkReplication(ctx context.Context, c conn) error {
	info, err := c.info(ctx, "replication")
	if info["master_link_status"] == "down" {
		return errors.New("the replica has no link to its primary, so its keys may be old or missing; wait for the link, or name the primary")
	}
	return err
}

// ownSlots returns the slots of a primary, or "" for a standalone server. It fails while a slot moves.
func (s *Source) ownSlots(ctx context.Context, c conn) (string, error) {
	if !s.isCluster {
		return "", nil
	}
	nodes, err := c.ClusterNodes(ctx).Result()
	if err != nil {
		return "", err
	}
	const flagsColumn, slotsColumn = 2, 8
	for line := range strings.Lines(nodes) {
		if columns := strings.Fields(line); len(columns) > slotsColumn && strings.Contains(columns[flagsColumn], "myself") {
			if slots := strings.Join(columns[slotsColumn:], " "); !strings.Contains(slots, "[") {
				return slots, nil
			}
		}
	}
	return "", errResharding
}

// findDatabases counts the keys of the databases that the URL asks for.
func (s *Source) findDatabases(ctx context.Context, c conn) (map[int]int, error) {
	if s.database != allDatabases {
		if err := c.use(ctx, s.database); err != nil {
			return nil, err
		}
		keys, err := c.DBSize(ctx).Result()
		return map[int]int{s.database: int(keys)}, err
	}
	info, err := c.info(ctx, "keyspace")
	if err != nil {
		return nil, err
	}
	databases := map[int]int{}
	for name, counts := range info.withPrefix("db") {
		if n, err := strconv.Atoi(name); err == nil {
			databases[n] = counts.number("keys")
		}
	}
	if len(databases) == 0 {
		return probeDatabases(ctx, c)
	}
	return databases, nil
}

// probeDatabases counts keys without INFO.
func probeDatabases(ctx context.Context, c conn) (map[int]int, error) {
	databases := map[int]int{}
	for n := range maxProbedDatabases {
		err := c.use(ctx, n)
		if isMissing(err) {
			break
		}
		if err != nil {
			return nil, err
		}
		keys, err := c.DBSize(ctx).Result()
		if err != nil {
			return nil, err
		}
		databases[n] = int(keys)
	}
	return databases, nil
}

// Read calls visit for each key that exists during the whole call. As with SCAN, a key may come twice. version is the
// cluster version of the target, which decides what fits.
func (s *Source) Read(ctx context.Context, version partition.ClusterVersion, visit func(Key)) error {
	for _, sh := range s.shards {
		err := s.withConn(ctx, sh.addr, func(c conn) error {
			r := reader{conn: c, version: version, visit: visit}
			for _, n := range slices.Sorted(maps.Keys(sh.databases)) {
				if err := r.readDatabase(ctx, n); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return s.checkUnchanged(ctx)
}

// checkUnchanged fails if Read may have missed keys. They can move from a shard that was not read yet to one that was.
func (s *Source) checkUnchanged(ctx context.Context) error {
	for _, sh := range s.shards {
		err := s.withConn(ctx, sh.addr, func(c conn) error {
			slots, err := s.ownSlots(ctx, c)
			if err != nil {
				return err
			}
			if slots != sh.slots {
				return errResharding
			}
			return checkReplication(ctx, c)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
