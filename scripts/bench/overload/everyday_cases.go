package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// everydayCase is something that ordinary clients do.
type everydayCase struct {
	name     string
	nodeFlag string // if it is set, the case runs on separate nodes
	measure  measurement

	pipelinesWrites bool // a Redis connection has several writes in flight
}

// measurement takes one sample, on new connections.
type measurement func(context.Context, *everydayNode) (milliseconds float64, err error)

// everydayCases returns the cases for a memory limit in MiB.
func everydayCases(limit int64) (cases []everydayCase) {
	add := func(measure measurement, format string, args ...any) {
		cases = append(cases, everydayCase{name: fmt.Sprintf(format, args...), measure: measure})
	}

	addRequests := func(p protocol, callers int, keys keySet, l link) {
		who := string(p)
		if callers > 1 {
			who += fmt.Sprintf(", %d callers on one connection", callers)
		}
		add(oneConnection(callers, caller{p, l, keys.get}), "%s: GET of %s at %v", who, keys.name, l)
		add(oneConnection(callers, caller{p, l, keys.set}), "%s: SET of %s at %v", who, keys.name, l)
		cases[len(cases)-1].pipelinesWrites = p == overRedis && callers > 1
	}

	// To save time, the long cases run under only one limit: most of them under the low one, which is the harder test.
	isLarge := limit >= 2048
	if isLarge {
		add(takeBackup, "backup of 17 MB at %v", far) // it comes first, because later cases add data
	}
	for _, p := range []protocol{overHTTP1, overHTTP2, overRedis} {
		addRequests(p, 1, kilobytes, near)
		addRequests(p, 1, megabytes, near)
		if !isLarge || p == overRedis {
			addRequests(p, 1, kilobytes, far)
			addRequests(p, 1, megabytes, far)
		}
	}
	addRequests(overHTTP2, 64, kilobytes, near)
	addRequests(overRedis, 64, kilobytes, near)
	add(longPipeline(1000, far, kilobytes.get), "pipeline of 1,000 GETs of 1 kB at %v", far)
	if isLarge {
		add(deleteManyKeys, "DEL of 100,000 keys")
		return cases
	}

	for _, control := range congestionControls {
		add(pooledUploads(near.with(control)), "Redis: SETs of 200 kB over an idle pool at %v", near.with(control))
		if l := far.with(control); l != far {
			add(oneConnection(1, caller{overRedis, l, megabytes.set}), "Redis: SET of 1 MB at %v", l)
		}
	}
	for _, l := range []link{near, far} {
		add(beginMirror(kilobytes, l), "watch: a mirror begins with 1,000 keys of 1 kB at %v", l)
		add(followTransactions(l), "watch: a mirror shows a transaction at %v", l)
	}
	addRequests(overHTTP2, 16, pages, far)
	addRequests(overRedis, 16, pages, far)
	add(pools(overHTTP1, 1, 300), "HTTP/1.1: pool of 300 from one address")
	add(pools(overRedis, 1, 300), "Redis: pool of 300 from one address")
	add(longPipeline(10_000, near, kilobytes.set), "pipeline of 10,000 SETs of 1 kB at %v", near)
	cases[len(cases)-1].pipelinesWrites = true
	add(besidePausedProcess, "local GET of 30 kB while 40 connections pause for 3 s")
	add(afterUploads(besidePausedProcess), "local GET of 30 kB during a pause, beside an idle pool")
	add(afterUploads(oneConnection(1, caller{overRedis, far, megabytes.get})), "Redis: GET of 1 MB at %v beside an idle pool", far)
	add(besideDistantReaders, "local GET of 30 kB beside 60 distant readers")
	add(longPipeline(100_000, near, kilobytes.get), "pipeline of 100,000 GETs of 1 kB at %v", near)
	return append(cases, everydayCase{
		name:     "Redis: 50 pods with pools of 20",
		nodeFlag: "--max-connections=1200",
		measure:  pools(overRedis, 50, 20),
	})
}

// keySet is a number of keys whose values have the same size.
type keySet struct {
	name  string
	count int
	value string
}

var (
	kilobytes = keySet{"1 kB", 1000, randomValue(1000)}
	pages     = keySet{"30 kB", 64, randomValue(30_000)}
	images    = keySet{"200 kB", 40, randomValue(200_000)}
	megabytes = keySet{"1 MB", 14, randomValue(1_000_000)}
)

func randomValue(size int) string {
	value := make([]byte, size)
	rand.Read(value)
	return string(value)
}

// key is as long as an application's, so that a long pipeline does not fit into the socket buffers.
func (k keySet) key(number int) string {
	return fmt.Sprintf("%s%032d", k.prefix(), number%k.count)
}

func (k keySet) prefix() string { return fmt.Sprintf("cache:product:%d:", len(k.value)) }

func (k keySet) get(number int) []string { return []string{"GET", k.key(number)} }
func (k keySet) set(number int) []string { return []string{"SET", k.key(number), k.value} }

// fillEverydayKeys gives each key its own value, so that a backup cannot compress them.
func (n *everydayNode) fillEverydayKeys(ctx context.Context) error {
	for _, keys := range []keySet{kilobytes, pages, megabytes} {
		var pairs []string
		for i := range keys.count {
			pairs = append(pairs, keys.key(i), randomValue(len(keys.value)))
		}
		for batch := range slices.Chunk(pairs, 2*(mib/len(keys.value))) {
			if err := n.store(ctx, append([]string{"MSET"}, batch...)); err != nil {
				return err
			}
		}
	}
	return nil
}

func medianLatency(ctx context.Context, pace load.Pace, calls ...load.Call) (float64, error) {
	round, err := load.Repeat(ctx, pace, calls)
	return round.All.Milliseconds(50), err
}

func timed(run func() error) (milliseconds float64, err error) {
	began := time.Now()
	err = run()
	return time.Since(began).Seconds() * 1000, err
}

// oneConnection measures a request, after each caller has sent one to open TCP's windows.
func oneConnection(callers int, c caller) measurement {
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		call, err := c.connect(ctx, n, routedSource)
		if err != nil {
			return 0, err
		}
		calls := slices.Repeat([]load.Call{call}, callers)
		if _, err := load.Repeat(ctx, load.Pace{Count: callers}, calls); err != nil {
			return 0, err
		}

		// At a long distance, one request is enough, because the round trips outweigh the noise.
		requests := 5
		if c.link == far {
			requests = 1
		}
		return medianLatency(ctx, load.Pace{Count: requests * callers}, calls...)
	}
}

// pools measures how long it takes to open the pools of several addresses, and to use each connection twice. The second
// request fails if the node has closed a connection to make room for a later one.
func pools(p protocol, addresses, size int) measurement {
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		calls := make([]load.Call, addresses*size)
		return timed(func() (err error) {
			for request := range 2 * len(calls) {
				i := request % len(calls)
				if calls[i] == nil {
					calls[i], err = caller{p, local, kilobytes.get}.connect(ctx, n, i%addresses)
				}
				if err == nil {
					err = calls[i](ctx, i)
				}
				if err != nil {
					return fmt.Errorf("connection %d: %w", i+1, err)
				}
			}
			return nil
		})
	}
}

// uploadPool is an application's pool of connections, which it uses in turn for large values. It has enough of them to
// borrow all the memory that a node lends for receive buffers.
type uploadPool []load.Call

// newIdlePool returns a pool that has uploaded and then paused, and the p90 of those uploads.
func newIdlePool(ctx context.Context, n *everydayNode, l link) (pool uploadPool, milliseconds float64, err error) {
	pool = make(uploadPool, 40)
	for i := range pool {
		if pool[i], err = (caller{overRedis, l, images.set}).connect(ctx, n, routedSource); err != nil {
			return nil, 0, err
		}
	}

	milliseconds, err = pool.upload(ctx)
	wait.Sleep(ctx, 3*time.Second)
	return pool, milliseconds, err
}

// upload uses each connection once, and returns the p90, because a fault may hit only some of them.
func (p uploadPool) upload(ctx context.Context) (milliseconds float64, err error) {
	inTurn := func(ctx context.Context, number int) error { return p[number](ctx, number) }
	round, err := load.Repeat(ctx, load.Pace{Count: len(p)}, []load.Call{inTurn})
	return round.All.Milliseconds(90), err
}

// pooledUploads measures the uploads of a pool after a pause. Its first uploads are a control, so that the case also
// fails if the reference has the same fault.
func pooledUploads(l link) measurement {
	const retransmissionTimeout = 200 // Linux's minimum, in milliseconds
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		pool, first, err := newIdlePool(ctx, n, l)
		if err != nil {
			return 0, err
		}

		second, err := pool.upload(ctx)
		if err == nil && second > first+retransmissionTimeout/2 {
			err = fmt.Errorf("the p90 has risen from %.0f to %.0f ms after the pause, as if packets were dropped", first, second)
		}
		return second, err
	}
}

// afterUploads takes a sample while an idle pool keeps its receive buffers.
func afterUploads(measure measurement) measurement {
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		if _, _, err := newIdlePool(ctx, n, near); err != nil {
			return 0, err
		}
		return measure(ctx, n)
	}
}

func longPipeline(commands int, l link, op operation) measurement {
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		conn, err := n.openRedis(ctx, l, routedSource)
		if err != nil {
			return 0, err
		}
		for i := range commands {
			conn.Send(op(i)...)
		}
		return timed(func() error { return receive(conn, commands) })
	}
}

// readLocally measures the requests of an application next to the node, for 3 s.
func readLocally(ctx context.Context, n *everydayNode, p protocol) (float64, error) {
	call, err := caller{p, local, pages.get}.connect(ctx, n, 0)
	if err != nil {
		return 0, err
	}
	return medianLatency(ctx, load.Pace{Duration: 3 * time.Second, Rate: 50}, call)
}

// besidePausedProcess requests 1 MB on each of 40 connections, and reads the replies only after readLocally. To the
// node, that looks like a process in a long garbage collection.
func besidePausedProcess(ctx context.Context, n *everydayNode) (_ float64, err error) {
	pool := make([]*redistest.Conn, 40)
	for i := range pool {
		if pool[i], err = n.openRedis(ctx, near, routedSource); err != nil {
			return 0, err
		}
		pool[i].Send(megabytes.get(i)...) // a pool has been in use, which has opened its windows
		if err := receive(pool[i], 1); err != nil {
			return 0, err
		}
	}
	for i, conn := range pool {
		conn.Send(megabytes.get(i)...)
		if err := conn.Flush(); err != nil {
			return 0, err
		}
	}

	took, err := readLocally(ctx, n, overRedis)
	for _, conn := range pool {
		if err := receive(conn, 1); err != nil {
			return 0, fmt.Errorf("after the pause: %w", err)
		}
	}
	return took, err
}

// besideDistantReaders runs readLocally while each of 60 distant clients downloads 1 MB every 2 s.
func besideDistantReaders(ctx context.Context, n *everydayNode) (float64, error) {
	calls := make([]load.Call, 60)
	var readers errgroup.Group
	for i := range calls {
		readers.Go(func() (err error) {
			calls[i], err = caller{overHTTP1, far, megabytes.get}.connect(ctx, n, routedSource)
			return err
		})
	}
	if err := readers.Wait(); err != nil {
		return 0, err
	}

	readers.Go(func() error {
		_, err := load.Repeat(ctx, load.Pace{Duration: 5 * time.Second, Rate: 30}, calls)
		return err
	})
	wait.Sleep(ctx, 2*time.Second) // by then, all readers have begun
	took, err := readLocally(ctx, n, overHTTP1)
	return took, cmp.Or(err, readers.Wait())
}

func deleteManyKeys(ctx context.Context, n *everydayNode) (float64, error) {
	conn, err := n.openRedis(ctx, near, routedSource)
	if err != nil {
		return 0, err
	}
	const batches, batchSize = 100, 1000
	command := []string{"DEL"}
	for range batches {
		batch := []string{"MSET"}
		for range batchSize {
			key := fmt.Sprint("cache:session:", len(command))
			batch = append(batch, key, "1")
			command = append(command, key)
		}
		conn.Send(batch...)
		if err := receive(conn, 1); err != nil {
			return 0, fmt.Errorf("write the keys: %w", err)
		}
	}

	conn.Send(command...)
	return timed(func() error { return receive(conn, 1) })
}

func takeBackup(ctx context.Context, n *everydayNode) (float64, error) {
	defer os.RemoveAll(n.backupDir())
	return timed(func() error {
		_, err := n.run(ctx, "backup", "create", n.backupDir(), "--initialized=false",
			"--server", n.at(far, n.nodes[0].HTTP))
		return err
	})
}
