package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// listingCommand measures pages of keys at random places, and streams of all keys. The nodes have
// flushed most keys to files.
type listingCommand struct {
	Keys        []int         `default:"1000000" help:"Numbers of keys. Each is measured in a cluster of its own."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Page        int           `default:"1000" help:"Keys of a page, which has their values."`
	Connections []int         `default:"1,16" help:"Numbers of connections that read pages, spread over all nodes."`
	Rounds      int           `default:"3" help:"Rounds of each measurement."`
	Duration    time.Duration `default:"3s" help:"Duration of a round."`
	bench.ClusterFlags
}

// Run measures each number of keys.
func (l *listingCommand) Run(ctx context.Context) error {
	for _, keys := range l.Keys {
		if err := cluster.Run(ctx, l.Options(3), func(c *cluster.Cluster) error { return l.measure(ctx, c, keys) }); err != nil {
			return err
		}
	}
	return nil
}

func (l *listingCommand) measure(ctx context.Context, c *cluster.Cluster, keys int) error {
	start := time.Now()
	if err := bench.FillStore(ctx, c.HTTPAddresses(), bench.NewHoldfastStore, bench.SpreadPrefix, keys, 1000,
		[]byte(strings.Repeat("v", l.ValueSize))); err != nil {
		return err
	}
	fmt.Printf("%d keys, values of %d bytes, written in %.0f s\n", keys, l.ValueSize, time.Since(start).Seconds())
	if err := bench.WaitFlushed(ctx, c, time.Second); err != nil {
		return err
	}
	fmt.Println("stream            keys/s   CPU of a key   memory of the nodes before and at most")
	for _, path := range []string{"/v1/kv", "/v1/kv?values=true"} {
		for _, n := range c.Nodes { // each node warms its files for the pages below
			if err := printStream(ctx, c, n, path, keys); err != nil {
				return err
			}
		}
	}
	fmt.Println("pages at a time" + bench.StatsHeader)
	for _, connections := range l.Connections {
		f := bench.Stats{}
		calls, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, connections, func(s bench.Store) load.Call {
			return bench.RandomPage(s, bench.SpreadPrefix, keys, l.Page)
		})
		defer closeAll()
		for range l.Rounds {
			if err := f.AddCalls(ctx, c.Processes(), time.Second, l.Duration, calls); err != nil {
				return err
			}
		}
		fmt.Printf("%15d %v\n", connections, &f)
	}
	return nil
}

// printStream reads all keys from a node as lines, and prints the rate, and the memory of the nodes.
func printStream(ctx context.Context, c *cluster.Cluster, from *cluster.Member, path string, keys int) error {
	before, err := largestMemory(c)
	if err != nil {
		return err
	}
	largest := before
	ended := make(chan struct{})
	watching, stop := context.WithCancel(ctx)
	go func() {
		defer close(ended)
		for wait.Sleep(watching, 100*time.Millisecond) {
			if now, err := largestMemory(c); err == nil {
				largest = max(largest, now)
			}
		}
	}()
	start := time.Now()
	lines := 0
	cpu, err := bench.CPUDuring(c.Processes, func() (err error) { lines, err = readLines(from.HTTP, path); return err })
	elapsed := time.Since(start)
	stop()
	<-ended
	if err != nil {
		return err
	}
	if lines != keys+1 {
		return fmt.Errorf("%s: got %d lines, want %d and the end", path, lines, keys)
	}
	fmt.Printf("%-18s %7.0f %11.2f µs %10d MiB %6d MiB\n",
		path, float64(keys)/elapsed.Seconds(), float64(cpu.Nanoseconds())/1000/float64(keys), before>>20, largest>>20)
	return nil
}

func largestMemory(c *cluster.Cluster) (largest int64, err error) {
	for _, n := range c.Nodes {
		resident, err := n.Memory()
		if err != nil {
			return 0, err
		}
		largest = max(largest, resident)
	}
	return largest, nil
}

// readLines returns the number of lines of a response.
func readLines(target, path string) (lines int, err error) {
	conn := load.Conn{Target: target, Timeout: time.Hour}
	defer conn.Close()
	response, err := conn.Open(&load.Request{Method: http.MethodGet, Path: path, Header: "Accept: application/x-ndjson\r\n"})
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	in := bufio.NewReaderSize(response.Body, 256<<10)
	last := ""
	for {
		line, err := in.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF) && strings.HasPrefix(last, `{"end":true}`):
			return lines, nil
		case errors.Is(err, io.EOF):
			return lines, fmt.Errorf("%s: the stream is incomplete: %s", path, last)
		case err != nil:
			return lines, err
		}
		lines++
		last = ""
		if bytes.HasPrefix(line, []byte(`{"e`)) { // the line is the end, or an error
			last = string(line)
		}
	}
}
