package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// etcdCommand compares what the APIs of Holdfast and etcd have in common besides PUT and GET. It measures one
// system at a time. Meanwhile, the processes of the other are paused.
type etcdCommand struct {
	Operations  []string      `default:"txn,tag,range,watch" enum:"txn,tag,range,watch" help:"txn: replace a value if it has not changed. tag: read keys of one hash tag, in order. range: the same over all partitions. watch: follow steady writes."`
	Interfaces  []string      `default:"holdfast,grpc" enum:"holdfast,grpc,grpc-each" help:"Holdfast, and etcd over gRPC. grpc has one connection to each server, as one application has; grpc-each has one for each request at a time, as many applications have."`
	Connections []int         `default:"1,64" help:"Numbers of requests at a time, spread over all servers."`
	Rounds      int           `default:"3" help:"Rounds of each measurement."`
	Duration    time.Duration `default:"3s" help:"Duration of a round."`
	WarmUp      time.Duration `default:"1s" help:"Time of load before each round that is not measured."`
	Keys        int           `default:"100000" help:"Keys to read from."`
	Page        int           `default:"1000" help:"Keys that a request reads."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Watches     int           `default:"50" help:"Watches of all keys."`
	Writes      float64       `default:"1000" help:"Writes a second that the watches see."`
	bench.ClusterFlags
	peerFlags

	writers int // the number of calls that write transactions; each call has keys of its own
}

// interfaceOf is an interface of a system.
type interfaceOf struct {
	*bench.System
	name string
	open func(target string) bench.Store
}

// open returns the interface with a name.
func (e *etcdCommand) open(name string, systems []*bench.System) (i interfaceOf, err error) {
	i.name = name
	for _, s := range systems {
		if (s.Name == "holdfast") == (name == "holdfast") {
			i.System = s
		}
	}
	if i.System == nil {
		return i, fmt.Errorf("%s cannot be measured without its servers", name)
	}
	switch name {
	case "holdfast":
		i.open = bench.NewHoldfastStore
	case "grpc-each":
		i.open = func(target string) bench.Store { return &etcdGRPC{client: dial(target)} }
	case "grpc":
		clients := map[string]*clientv3.Client{}
		for _, target := range i.Targets {
			clients[target] = dial(target)
		}
		i.open = func(target string) bench.Store { return &etcdGRPC{client: clients[target], isShared: true} }
	}
	return i, nil
}

// Run starts the systems, fills them, and prints a line for each measurement.
func (e *etcdCommand) Run(ctx context.Context) error {
	var names []string
	for _, name := range e.Interfaces {
		if name != "holdfast" {
			name = "etcd"
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return bench.WithSystems(ctx, names, e.Options(3), bench.Peers{"etcd": e.newEtcd}, func(systems []*bench.System) error {
		var all []interfaceOf
		for _, name := range e.Interfaces {
			i, err := e.open(name, systems)
			if err != nil {
				return err
			}
			all = append(all, i)
		}
		for _, s := range systems {
			first := slices.IndexFunc(all, func(i interfaceOf) bool { return i.System == s })
			if err := s.WhileResumed(ctx, func() error { return e.fill(ctx, &all[first]) }); err != nil {
				return fmt.Errorf("fill %s: %w", s.Name, err)
			}
		}
		fmt.Printf("%d keys, values of %d bytes, %d rounds of %v\n\n", e.Keys, e.ValueSize, e.Rounds, e.Duration)
		fmt.Println("       at a time            " + bench.StatsHeader + "   rate and CPU against the first")
		for _, operation := range e.Operations {
			if operation == "watch" {
				if err := e.compareWatches(ctx, all); err != nil {
					return err
				}
				continue
			}
			for _, connections := range e.Connections {
				if err := e.compare(ctx, all, operation, connections); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// taggedPrefix begins keys that Holdfast keeps in one partition.
const taggedPrefix = "{tag}key-"

func (e *etcdCommand) value() []byte { return []byte(strings.Repeat("v", e.ValueSize)) }

// fill writes the keys that are read.
func (e *etcdCommand) fill(ctx context.Context, i *interfaceOf) error {
	const batch = 100 // etcd takes 128 operations
	return errors.Join(
		bench.FillStore(ctx, i.Targets, i.open, taggedPrefix, e.Keys, batch, e.value()),
		bench.FillStore(ctx, i.Targets, i.open, bench.SpreadPrefix, e.Keys, batch, e.value()))
}

// compare measures all interfaces at one operation and number of connections.
func (e *etcdCommand) compare(ctx context.Context, all []interfaceOf, operation string, connections int) error {
	results := make([]bench.Stats, len(all))
	calls := make([][]load.Call, len(all))
	for n, i := range all {
		var closeAll func()
		calls[n], closeAll = bench.Calls(i.Targets, i.open, connections, func(s bench.Store) load.Call { return e.call(s, operation) })
		defer closeAll()
	}
	for range e.Rounds {
		for n := range all {
			i := &all[n]
			err := i.WhileResumed(ctx, func() error { return results[n].AddCalls(ctx, i.Processes, e.WarmUp, e.Duration, calls[n]) })
			if err != nil {
				return fmt.Errorf("%s, %s at %d connections: %w", i.name, operation, connections, err)
			}
		}
	}
	for n := range all {
		f := &results[n]
		fmt.Printf("%-5s %10d  %-10s %v %9.2fx %9.2fx\n", operation, connections, all[n].name, f,
			f.MedianRate()/results[0].MedianRate(), float64(f.CPUEach())/float64(results[0].CPUEach()))
	}
	return nil
}

// call returns a call that sends a request.
func (e *etcdCommand) call(s bench.Store, operation string) load.Call {
	if operation == "txn" {
		const keys = 100
		e.writers++
		prefix := fmt.Sprintf("txn-%d-", e.writers)
		value := e.value()
		versions := make([]string, keys)
		return func(ctx context.Context, _ int) (err error) {
			n := rand.IntN(keys)
			versions[n], err = s.Replace(ctx, bench.KeyName(prefix, n), versions[n], value)
			return err
		}
	}
	prefix := bench.SpreadPrefix
	if operation == "tag" {
		prefix = taggedPrefix
	}
	return bench.RandomPage(s, prefix, e.Keys, e.Page)
}
