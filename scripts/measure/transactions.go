package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// transactionsCommand measures transactions across partitions: their latency, and their fairness under contention.
type transactionsCommand struct {
	Connections []int         `default:"1,64" help:"Connections for the comparison with a PUT."`
	Rounds      int           `default:"12" help:"Rounds of that comparison. Each begins at the next node."`
	Duration    time.Duration `default:"500ms" help:"Duration of a round, for each kind of request."`
	Clients     int           `default:"64" help:"Clients that compete for the accounts. Each uses one node."`
	Accounts    int           `default:"10" help:"Accounts, without hash tags."`
	Contention  time.Duration `default:"20s" help:"How long the clients compete, for each kind of transfer."`
	bench.ClusterFlags
}

// Validate checks the flags.
func (t *transactionsCommand) Validate() error {
	if slices.Min(append([]int{t.Rounds}, t.Connections...)) < 1 || t.Clients < 3 || t.Accounts < 2 || t.Accounts > 128 {
		return errors.New("want at least 1 round, 1 connection and 3 clients, and 2 to 128 accounts")
	}
	return nil
}

// Run prints both tables.
func (t *transactionsCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, t.Options(3), func(c *cluster.Cluster) error {
		fmt.Printf("%-28s%s   p50, times a PUT\n", "connections", bench.StatsHeader)
		for _, connections := range t.Connections {
			if err := t.compareWithPut(ctx, c, connections); err != nil {
				return err
			}
		}
		fmt.Printf("\n%d clients on %d accounts. A share is the transfers of a client, or of a node's mean client, over the mean of all.\n",
			t.Clients, t.Accounts)
		fmt.Printf("%-11s%s     slowest   least share: client   node\n", "transfer", bench.StatsHeader)
		if err := t.compete(ctx, c, "increments", transferByIncrements); err != nil {
			return err
		}
		return t.compete(ctx, c, "Update", transferByUpdate)
	})
}

// compareWithPut alternates rounds of PUTs and of transactions that put keys of two partitions.
func (t *transactionsCommand) compareWithPut(ctx context.Context, c *cluster.Cluster, connections int) error {
	value := []byte(strings.Repeat("v", 100))
	anyKey := func() string { return bench.KeyName(bench.SpreadPrefix, rand.IntN(100_000)) }
	var puts, transactions bench.Stats
	targets := c.HTTPAddresses()
	for range t.Rounds {
		targets = slices.Concat(targets[1:], targets[:1])
		for _, stats := range []*bench.Stats{&puts, &transactions} {
			calls, closeAll := bench.Calls(targets, bench.NewHoldfastStore, connections, func(s bench.Store) load.Call {
				return func(ctx context.Context, _ int) error {
					if stats == &puts {
						return s.Put(ctx, anyKey(), value)
					}
					keys, err := bench.KeysOfTwoPartitions(anyKey)
					if err != nil {
						return err
					}
					return s.(*bench.HoldfastStore).PutTogether(keys, value)
				}
			})
			err := stats.AddCalls(ctx, c.Processes(), t.Duration/10, t.Duration, calls)
			closeAll()
			if err != nil {
				return err
			}
		}
	}
	fmt.Printf("%11d %-15s%v\n", connections, "PUT", &puts)
	fmt.Printf("%11d %-15s%v %18.2f\n", connections, "two partitions", &transactions, transactions.Latencies.Milliseconds(50)/puts.Latencies.Milliseconds(50))
	return nil
}

// transfer moves 1 between two accounts.
type transfer func(ctx context.Context, c *client.Client, from, to string) error

func transferByIncrements(ctx context.Context, c *client.Client, from, to string) error {
	_, err := c.Txn().Then(client.IncrementOp(from, -1), client.IncrementOp(to, 1)).Do(ctx)
	return err
}

func transferByUpdate(ctx context.Context, c *client.Client, from, to string) error {
	return c.Update(ctx, []string{from, to}, func(values map[string]*client.Value) ([]client.Op, error) {
		return []client.Op{client.PutOp(from, fmt.Append(nil, balance(values[from])-1)), client.PutOp(to, fmt.Append(nil, balance(values[to])+1))}, nil
	})
}

func balance(v *client.Value) (n int) {
	if v != nil {
		n, _ = strconv.Atoi(string(v.Data)) // the check of the sum notices another value
	}
	return n
}

// compete prints the line of one kind of transfer, and checks the sum of the accounts.
func (t *transactionsCommand) compete(ctx context.Context, c *cluster.Cluster, name string, do transfer) (err error) {
	accounts := make([]string, t.Accounts)
	for i := range accounts {
		accounts[i] = "account-" + strconv.Itoa(i)
	}
	clients := make([]*client.Client, t.Clients)
	counts := make([]float64, t.Clients)
	var calls []load.Call
	for i := range clients {
		if clients[i], err = client.New(client.Config{
			Servers: []string{c.Nodes[i%len(c.Nodes)].HTTP},
			Timeout: t.Contention + bench.RequestTimeout,
		}); err != nil {
			return err
		}
		defer clients[i].Close()
		calls = append(calls, func(ctx context.Context, _ int) error {
			order := rand.Perm(len(accounts))
			counts[i]++
			return do(ctx, clients[i], accounts[order[0]], accounts[order[1]])
		})
		counts[i] = -1 // the last transfer ends after the competition, even if the client has starved
	}
	var stats bench.Stats
	if err := stats.Add(c.Processes(), func() (*load.Round, error) { return load.Repeat(ctx, load.Pace{Duration: t.Contention}, calls) }); err != nil {
		return err
	}
	fmt.Printf("%-10s%v %8.0f ms %21.2f %6.2f\n",
		name, &stats, stats.Latencies.Milliseconds(100), leastShare(counts, len(counts)),
		leastShare(counts, len(c.Nodes)))
	return clients[0].Update(ctx, accounts, func(values map[string]*client.Value) ([]client.Op, error) {
		sum := 0
		for _, v := range values {
			sum += balance(v)
		}
		if sum != 0 {
			return nil, fmt.Errorf("the accounts add up to %d, want 0", sum)
		}
		return nil, nil
	})
}

// leastShare deals the counts out to groups in turn. It returns the lowest mean of a group over the mean of all.
func leastShare(counts []float64, groups int) float64 {
	mean := func(first, step int) float64 {
		var sum, n float64
		for i := first; i < len(counts); i += step {
			sum += counts[i]
			n++
		}
		return sum / n
	}
	least := mean(0, groups)
	for i := range groups {
		least = min(least, mean(i, groups))
	}
	return least / mean(0, 1)
}
