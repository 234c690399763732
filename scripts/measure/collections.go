package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// collectionsCommand measures the writes of sorted sets by their size. The sizes take turns on the same keys.
type collectionsCommand struct {
	Members []int         `default:"10,100,1000,10000,30000" help:"Members of a sorted set. 30,000 have nearly 1 MiB."`
	Clients []int         `default:"1,8" help:"Numbers of clients. Each has its own keys, and waits for each reply."`
	Writes  []string      `default:"score,member" enum:"score,member" help:"score: ZADD changes a score. member: ZADD of a new member and ZREM alternate."`
	Rounds  int           `default:"3" help:"Rounds of each size."`
	Round   time.Duration `default:"1s" help:"Duration of a round."`
	bench.ClusterFlags
}

// keysOfClient is enough keys that some have their primary at the client's node, and others do not.
const keysOfClient = 6

// firstScore is a time in microseconds, as rate limiters use.
const firstScore int64 = 1.7e15

// Run prints a line for each kind of load and each size.
func (m *collectionsCommand) Run(ctx context.Context) error {
	o := m.Options(3)
	o.Redis = true
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		fmt.Println("clients  write members" + bench.StatsHeader + "  against the first")
		for _, clients := range m.Clients {
			for _, write := range m.Writes {
				results := make([]bench.Stats, len(m.Members))
				for turn := range m.Rounds * len(m.Members) {
					i := turn % len(m.Members)
					if err := m.measure(ctx, c, clients, write, m.Members[i], &results[i]); err != nil {
						return err
					}
				}
				for i, members := range m.Members {
					fmt.Printf("%7d %6s %7d %v %8.2fx\n", clients, write, members, &results[i], float64(results[i].CPUEach())/float64(results[0].CPUEach()))
				}
			}
		}
		return nil
	})
}

// measure adds a round to the stats.
func (m *collectionsCommand) measure(ctx context.Context, c *cluster.Cluster, clients int, write string, members int, stats *bench.Stats) error {
	var calls []load.Call
	for i := range clients {
		conn, err := redistest.Dial(ctx, c.Nodes[i%len(c.Nodes)].RedisAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		w := &sortedSetWriter{conn: conn, client: i, members: members, addsMembers: write == "member"}
		if err := w.fill(); err != nil {
			return err
		}
		calls = append(calls, w.write)
	}
	return stats.AddCalls(ctx, c.Processes(), m.Round/10, m.Round, calls)
}

// sortedSetWriter is a client that changes its sorted sets in turn, and keeps their size.
type sortedSetWriter struct {
	conn            *redistest.Conn
	client, members int
	addsMembers     bool
	written         int
}

func (w *sortedSetWriter) key(i int) string {
	return fmt.Sprint("ranks-", w.client, "-", i%keysOfClient)
}

func scoreOf(i int) string { return strconv.FormatInt(firstScore+int64(i), 10) }

func memberOf(i int) string { return fmt.Sprint("request-", i) }

// want sends a command, and checks its reply.
func (w *sortedSetWriter) want(reply string, command ...string) error {
	got, err := w.conn.Do(command...)
	if err != nil {
		return err
	}
	return redistest.Step{Command: command, Want: reply}.Check(got)
}

func (w *sortedSetWriter) fill() error {
	add := []string{"ZADD", ""}
	for i := range w.members {
		add = append(add, scoreOf(i), memberOf(i))
	}
	for i := range keysOfClient {
		add[1] = w.key(i)
		if err := errors.Join(w.want(":...", "DEL", w.key(i)), w.want(fmt.Sprint(":", w.members), add...)); err != nil {
			return err
		}
	}
	return nil
}

func (w *sortedSetWriter) write(context.Context, int) error {
	n := w.written
	w.written++
	switch score := scoreOf(w.members + n); {
	case !w.addsMembers:
		return w.want(":1", "ZADD", w.key(n), "CH", score, memberOf(rand.IntN(w.members)))
	case n%2 == 0:
		return w.want(":1", "ZADD", w.key(n/2), score, "new")
	}
	return w.want(":1", "ZREM", w.key(n/2), "new")
}
