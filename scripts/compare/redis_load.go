package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// primary is a server that CLUSTER SLOTS names.
type primary struct {
	address   string
	firstSlot int
}

// readSlots returns the primaries, and the index of each slot's primary among them.
func (s *redisSystem) readSlots(ctx context.Context) (primaries []primary, owners map[int]int, err error) {
	conn, err := redistest.Dial(ctx, s.address)
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close()
	ranges, err := conn.Do("CLUSTER", "SLOTS")
	if err != nil || len(ranges.Items) == 0 {
		return nil, nil, errors.Join(fmt.Errorf("CLUSTER SLOTS: %s", ranges), err)
	}
	owners = map[int]int{}
	for _, r := range ranges.Items { // both systems sort the ranges
		address := net.JoinHostPort(r.Items[2].Items[0].Text, r.Items[2].Items[1].Text)
		i := slices.IndexFunc(primaries, func(p primary) bool { return p.address == address })
		if i < 0 {
			i = len(primaries)
			primaries = append(primaries, primary{address, r.Items[0].Int()})
		}
		for slot := r.Items[0].Int(); slot <= r.Items[1].Int(); slot++ {
			owners[slot] = i
		}
	}
	return primaries, owners, nil
}

// setAndWait pipelines a SET for each key, and WAIT 1 after each group of that size. It returns how many
// SETs got an error.
func setAndWait(conn *redistest.Conn, keys []string, group int, value string) (failed int64, err error) {
	for some := range slices.Chunk(keys, group) {
		for _, key := range some {
			conn.Send("SET", key, value)
		}
		conn.Send("WAIT", "1", "10000")
	}
	for some := range slices.Chunk(keys, group) {
		for i := range len(some) + 1 {
			switch r, err := conn.Receive(); {
			case err != nil:
				return 0, err
			case i < len(some) && r.Text != "OK":
				failed++
			case i == len(some) && failed == 0 && r.Int() < 1:
				return 0, fmt.Errorf("WAIT 1 returned %s", r)
			}
		}
	}
	return failed, nil
}

// measureSets adds a round to the result. Each connection writes random keys of one primary.
func (c *redisCommand) measureSets(ctx context.Context, s *redisSystem, l redisLoad, r *redisResult) error {
	primaries, owners, err := s.readSlots(ctx)
	if err != nil {
		return err
	}
	keys := make([][]string, len(primaries))
	value := strings.Repeat("v", c.ValueSize)
	for i := range c.Keys {
		key := bench.KeyName(bench.SpreadPrefix, i)
		owner := owners[int(partition.SlotOf([]byte(key)))]
		keys[owner] = append(keys[owner], key)
	}
	group := l.pipeline
	if c.WaitEach {
		group = 1
	}
	var failed atomic.Int64
	calls := make([]load.Call, l.connections)
	for i := range calls {
		conn, err := redistest.Dial(ctx, primaries[i%len(primaries)].address)
		if err != nil {
			return err
		}
		defer conn.Close()
		own := keys[i%len(primaries)]
		drawn := make([]string, l.pipeline)
		calls[i] = func(context.Context, int) error {
			for j := range drawn {
				drawn[j] = own[rand.IntN(len(own))]
			}
			n, err := setAndWait(conn, drawn, group, value)
			failed.Add(n)
			return err
		}
	}
	if _, err := load.Repeat(ctx, load.Pace{Duration: c.WarmUp}, calls); err != nil {
		return err
	}
	failed.Store(0)
	var round *load.Round
	before, errBefore := cluster.CPUTime(os.Getpid())
	err = r.addCPU(s, func() (err error) {
		round, err = load.Repeat(ctx, load.Pace{Duration: c.Duration}, calls)
		return err
	})
	after, errAfter := cluster.CPUTime(os.Getpid())
	if err = errors.Join(errBefore, err, errAfter); err != nil {
		return err
	}
	applied := round.Operations()*int64(l.pipeline) - failed.Load()
	r.rates = append(r.rates, float64(applied)/round.Elapsed.Seconds())
	r.commands += applied
	r.failed += failed.Load()
	r.client = r.client + after - before
	return nil
}

// addCPU calls do, and adds the CPU time that the servers used meanwhile.
func (r *redisResult) addCPU(s *redisSystem, do func() error) error {
	cpu, err := bench.CPUDuring(func() []*cluster.Process { return s.Processes }, do)
	r.servers += cpu
	return err
}

// measureGets adds a round to the result. redis-benchmark takes a number of commands, not a duration. So the
// rate of the round before, or of a warm-up, decides the number.
func (c *redisCommand) measureGets(ctx context.Context, s *redisSystem, l redisLoad, r *redisResult) error {
	rate := 0.0
	err := c.fill(ctx, s)
	if len(r.rates) > 0 {
		rate = r.rates[len(r.rates)-1]
	} else if err == nil {
		rate, _, err = s.runBenchmark(ctx, l, c.Keys, c.Keys/2*min(l.pipeline, 4))
	}
	if err != nil {
		return err
	}
	count := max(l.connections*l.pipeline, int(rate*c.Duration.Seconds()))
	return r.addCPU(s, func() error {
		rate, cpu, err := s.runBenchmark(ctx, l, c.Keys, count)
		r.rates = append(r.rates, rate)
		r.commands += int64(count)
		r.client += cpu
		return err
	})
}

var benchmarkRate = regexp.MustCompile(`(?m)^"[GS]ET","([0-9.]+)"`)

// runBenchmark runs redis-benchmark, and returns its rate and CPU time. It notices its end only every 250 ms.
func (s *redisSystem) runBenchmark(ctx context.Context, l redisLoad, keys, count int) (rate float64, cpu time.Duration, err error) {
	host, port, _ := net.SplitHostPort(s.address)
	cmd := exec.CommandContext(ctx, "redis-benchmark", "--cluster", "--csv", "-h", host, "-p", port, "-t", l.operation,
		"-r", strconv.Itoa(keys), "-n", strconv.Itoa(count), "-c", strconv.Itoa(l.connections), "-P", strconv.Itoa(l.pipeline))
	out, err := cmd.CombinedOutput()
	found := benchmarkRate.FindSubmatch(out)
	if err != nil || found == nil {
		return 0, 0, errors.Join(fmt.Errorf("redis-benchmark printed no rate: %.2000s", out), err)
	}
	rate, err = strconv.ParseFloat(string(found[1]), 64)
	return rate, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// fill writes the keys that redis-benchmark reads. Version 7.0 gives all keys of a primary the hash tag of
// its first slot. A few SETs of redis-benchmark show that tag.
func (c *redisCommand) fill(ctx context.Context, s *redisSystem) error {
	primaries, _, err := s.readSlots(ctx)
	for _, p := range primaries {
		if err != nil || s.isFilled[p.firstSlot] {
			continue
		}
		s.isFilled[p.firstSlot] = true
		if _, _, err = s.runBenchmark(ctx, redisLoad{"set", len(primaries), 1}, 1, 300); err == nil {
			err = c.fillPrimary(ctx, p)
		}
	}
	return err
}

func (c *redisCommand) fillPrimary(ctx context.Context, p primary) error {
	const zero = "000000000000"
	conn, err := redistest.Dial(ctx, p.address)
	if err != nil {
		return err
	}
	defer conn.Close()
	prefix := ""
	for cursor := "0"; prefix == ""; {
		page, err := conn.Do("SCAN", cursor, "MATCH", "key:*:"+zero, "COUNT", "1000")
		if err != nil || len(page.Items) != 2 {
			return errors.Join(fmt.Errorf("SCAN: %s", page), err)
		}
		for _, key := range page.Items[1].Items {
			if int(partition.SlotOf([]byte(key.Text))) == p.firstSlot {
				prefix = strings.TrimSuffix(key.Text, zero)
			}
		}
		if cursor = page.Items[0].Text; cursor == "0" && prefix == "" {
			fmt.Printf("This version of redis-benchmark uses other slots than 7.0, so its GETs at %s find no values\n", p.address)
			return nil
		}
	}
	keys := make([]string, c.Keys)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%012d", prefix, i)
	}
	for some := range slices.Chunk(keys, 250) {
		if failed, err := setAndWait(conn, some, len(some), strings.Repeat("v", c.ValueSize)); err != nil || failed > 0 {
			return errors.Join(fmt.Errorf("fill %s: %d SETs got an error", p.address, failed), err)
		}
	}
	return nil
}
