package speed

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// Workload is one kind of requests for random keys.
type Workload struct {
	Title         string
	IsRead        bool
	IsTransaction bool // each request has the two keys that KeyPairs chooses
	IsDirect      bool // each HTTP request goes to the primary of its key, and each of etcd to its leader
	IsList        bool // each request lists the keys and values of ListedPrefix
	Pipeline      int  // commands that a connection sends at once in the Redis protocol; 0: HTTP

	isAtClusterPort bool // Holdfast orders a pipeline only within each slot, and a failover ends the run with MOVED
	isAtAnyNode     bool // each node of Holdfast gets all keys, as from a standalone client

	hasTTL     bool // all values expire after an hour
	isKeyed    bool // each write has an Idempotency-Key
	isLocal    bool // the keys of a transaction are in one partition
	reconnects bool // each request has a connection of its own
}

var workloads = map[string]Workload{
	"put":                  {Title: "PUT"},
	"put-direct":           {Title: "PUT, direct", IsDirect: true},
	"put-keyed":            {Title: "PUT with an Idempotency-Key", isKeyed: true},
	"put-ttl":              {Title: "PUT with a TTL", hasTTL: true},
	"get":                  {Title: "GET", IsRead: true},
	"get-direct":           {Title: "GET, direct", IsRead: true, IsDirect: true},
	"get-ttl":              {Title: "GET with a TTL", IsRead: true, hasTTL: true},
	"get-connect":          {Title: "GET with a new connection", IsRead: true, reconnects: true},
	"list":                 {Title: "List of 10 keys", IsRead: true, IsList: true},
	"txn":                  {Title: "Transaction of 2 PUTs, 2 partitions", IsTransaction: true},
	"txn-local":            {Title: "Transaction of 2 PUTs, 1 partition", IsTransaction: true, isLocal: true},
	"txn-local-direct":     {Title: "Transaction, 1 partition, direct", IsTransaction: true, IsDirect: true, isLocal: true},
	"txn-get":              {Title: "Transaction of 2 GETs, 2 partitions", IsTransaction: true, IsRead: true},
	"txn-get-local":        {Title: "Transaction of 2 GETs, 1 partition", IsTransaction: true, IsRead: true, isLocal: true},
	"set":                  {Title: "Redis SET", Pipeline: 1},
	"set-16":               {Title: "Pipelined SET, standalone port", Pipeline: 16, isAtAnyNode: true},
	"set-16-cluster":       {Title: "Pipelined SET, cluster port", Pipeline: 16, isAtClusterPort: true},
	"set-16-ttl":           {Title: "Redis SET with a TTL, pipelines of 16", Pipeline: 16, isAtAnyNode: true, hasTTL: true},
	"redis-get":            {Title: "Redis GET", IsRead: true, Pipeline: 1},
	"redis-get-16":         {Title: "Pipelined GET, standalone port", IsRead: true, Pipeline: 16, isAtAnyNode: true},
	"redis-get-16-cluster": {Title: "Pipelined GET, cluster port", IsRead: true, Pipeline: 16, isAtClusterPort: true},
	"redis-get-16-ttl":     {Title: "Redis GET with a TTL, pipelines of 16", IsRead: true, Pipeline: 16, isAtAnyNode: true, hasTTL: true},
}

// FindWorkload returns the workload with a name.
func FindWorkload(name string) (Workload, error) {
	w, exists := workloads[name]
	if !exists {
		return w, fmt.Errorf("unknown workload %q; want one of: %s", name, strings.Join(slices.Sorted(maps.Keys(workloads)), ", "))
	}
	return w, nil
}

// operations returns the number of operations in a call.
func (w Workload) operations() int { return max(1, w.Pipeline) }

// fill returns the fastest writes that give keys the workload's kind of values.
func (w Workload) fill() Workload { return Workload{Pipeline: 100, hasTTL: w.hasTTL} }

// aging returns the fastest writes that leave the workload's kind of entries in the memtables.
func (w Workload) aging() Workload {
	if w.isKeyed {
		return w
	}
	return w.fill()
}

// Clients are the connections of a workload to a system.
type Clients struct {
	Calls   []load.Call
	closers []func()
}

// Close closes the connections.
func (c *Clients) Close() {
	for _, closeOne := range c.closers {
		closeOne()
	}
}

// chooser returns the source of a connection's keys, given all keys of its server.
type chooser func(keys []string) (next func() string)

func atRandom(keys []string) func() string {
	return func() string { return keys[rand.IntN(len(keys))] }
}

// route is a server, and the keys that it gets.
type route struct {
	address string
	keys    []string
}

// routes returns the servers. Only direct clients and those of the Redis protocol may know the primaries.
func (s *System) routes(ctx context.Context, w Workload, keys []string) (all []route, err error) {
	switch {
	case s.NewCall != nil:
		return []route{{keys: keys}}, nil
	case w.isAtAnyNode && s.cluster != nil:
		for _, n := range s.cluster.Nodes {
			all = append(all, route{n.RedisAddr, keys})
		}
		return all, nil
	case w.Pipeline > 0 || w.IsDirect:
		return s.primaryRoutes(ctx, w, keys)
	}
	for _, address := range s.cluster.HTTPAddresses() {
		all = append(all, route{address, keys})
	}
	return all, nil
}

// connect spreads connections over the routes.
func (s *System) connect(ctx context.Context, w Workload, routes []route, connections int, choose chooser, value []byte) (*Clients, error) {
	c := &Clients{}
	for i := range connections {
		r := routes[i%len(routes)]
		switch {
		case s.NewCall != nil:
			c.Calls = append(c.Calls, s.NewCall(w, i, choose(r.keys), value))
		case w.Pipeline > 0:
			conn, err := s.dial(ctx, "tcp", r.address)
			if err != nil {
				c.Close()
				return nil, err
			}
			c.closers = append(c.closers, func() { conn.Close() })
			c.Calls = append(c.Calls, w.redisCall(conn, choose(r.keys), string(value)))
		default:
			conn := &load.Conn{Target: r.address, Timeout: bench.RequestTimeout, Dial: s.dial}
			c.closers = append(c.closers, conn.Close)
			c.Calls = append(c.Calls, w.httpCall(conn, choose(r.keys), value))
		}
	}
	return c, nil
}

// KeyPairs returns the source of the keys of one connection's transactions, which it draws from next.
func (w Workload) KeyPairs(next func() string) func() ([]string, error) {
	if w.isLocal {
		return bench.PairsInOnePartition(next)
	}
	return func() ([]string, error) { return bench.KeysOfTwoPartitions(next) }
}

func (w Workload) transactionCall(conn *load.Conn, next func() string, value []byte) load.Call {
	valueMember := fmt.Appendf(nil, `"value":%q`, value)
	members := `"op":"get"`
	if !w.IsRead {
		members = `"op":"put",` + string(valueMember)
	}
	nextPair := w.KeyPairs(next)
	return func(context.Context, int) error {
		keys, err := nextPair()
		if err != nil {
			return err
		}
		body, err := conn.Do(&load.Request{
			Method: http.MethodPost, Path: "/v1/txn", Header: "Content-Type: application/json\r\n",
			Body: fmt.Appendf(nil, `{"then":[{"key":%q,%s},{"key":%q,%s}]}`, keys[0], members, keys[1], members),
		})
		if err == nil && w.IsRead && bytes.Count(body, valueMember) != len(keys) {
			return fmt.Errorf("a read of %q returned %.300q, not both values", keys, body)
		}
		return err
	}
}

// ListedKeys is the number of keys that have the same ListedPrefix.
const ListedKeys = 10

// ListedPrefix returns a key without its last digit.
func ListedPrefix(key string) string { return key[:len(key)-1] }

func listCall(conn *load.Conn, next func() string, value []byte) load.Call {
	valueMember := fmt.Appendf(nil, `"value":%q`, value)
	return func(context.Context, int) error {
		r := load.Request{Method: http.MethodGet, Path: "/v1/kv?values=true&prefix=" + ListedPrefix(next())}
		body, err := conn.Do(&r)
		if err == nil && bytes.Count(body, valueMember) != ListedKeys {
			return fmt.Errorf("GET %s returned %.300q, not %d values; the number of keys must be a multiple of that", r.Path, body, ListedKeys)
		}
		return err
	}
}

func (w Workload) httpCall(conn *load.Conn, next func() string, value []byte) load.Call {
	switch {
	case w.IsTransaction:
		return w.transactionCall(conn, next, value)
	case w.IsList:
		return listCall(conn, next, value)
	}
	return w.keyCall(conn, "/v1/kv/", next, value)
}

// keyCall returns a GET or PUT of the path that consists of a prefix and a key.
func (w Workload) keyCall(conn *load.Conn, prefix string, next func() string, value []byte) load.Call {
	return func(context.Context, int) error {
		r := load.Request{Method: http.MethodGet, Path: prefix + next()}
		if !w.IsRead {
			r.Method = http.MethodPut
			r.Body = value
			if w.hasTTL {
				r.Path += "?ttl=1h"
			}
		}
		if w.isKeyed { // the Go client sends this field with each write
			r.Header = "idempotency-key: " + cryptorand.Text() + "\r\n"
		}
		if w.reconnects {
			conn.Close()
		}
		body, err := conn.Do(&r)
		if err == nil && w.IsRead && !bytes.Equal(body, value) {
			return fmt.Errorf("GET %s returned %.100q, not the value", r.Path, body)
		}
		return err
	}
}
