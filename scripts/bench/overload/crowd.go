package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A crowd watches keys at the first of three nodes. Most users watch the same prefix, and a few their own. Each
// prefix has one key, whose value contains a version, so that a user can tell whether it has missed a change.
const (
	ownerInterval   = 50 // one of this many users watches its own prefix
	stallerInterval = 10 // one of this many users stalls

	// maxSeriesRatio bounds the delay in a series of changes, as a multiple of the delay of one change.
	maxSeriesRatio = 6
	// maxStormRatio bounds the time in which all users return, as a multiple of the time of the paced start.
	maxStormRatio = 2

	pacedUsers     = 16
	bookmarkPeriod = 10 * time.Second
)

type crowdCommand struct {
	Ways           []string `default:"proxy-http1,proxy-http2,direct" enum:"proxy-http1,proxy-http2,direct" help:"How users connect."`
	Users          int      `help:"Number of users. Default: 6000 behind a proxy, and 3000 directly."`
	Limit          int64    `default:"8192" help:"Memory limit of the nodes, in MiB. 0 means none."`
	MaxConnections int      `help:"The --max-connections of the nodes. Default: theirs."`
	Drained        bool     `help:"Serve the users at a fourth node, which is drained."`
	Publish        bool     `help:"Write the results to the benchmarks page, if the check passes."`
	Binary         string   `default:"bin/holdfast" type:"existingfile" help:"The holdfast binary."`
	Dir            string   `help:"Directory for data and logs. Default: a temporary directory."`
}

// Run checks each way on a cluster of its own, also after a failure.
func (c *crowdCommand) Run(ctx context.Context) error {
	flags := []string{"--trusted-proxies=" + proxyAddress + "/32"}
	if c.MaxConnections > 0 {
		flags = append(flags, fmt.Sprint("--max-connections=", c.MaxConnections))
	}

	summary := results.Table{summaryHeader}
	return cli.InDirectory(c.Dir, false, func(dir string) (errs error) {
		for _, name := range c.Ways {
			users := cmp.Or(c.Users, ways[name].users)
			fmt.Printf("\n-- %d users, %s\n", users, name)

			// Users who had to wait for an idle CPU would measure their own delay.
			t := &target{binary: c.Binary, limit: c.Limit * mib, nodeFlags: flags, sharesCPU: true}
			err := t.serve(ctx, dir, func() error {
				if c.Drained {
					if err := t.addDrainedNode(ctx); err != nil {
						return err
					}
				}

				crowd := &crowd{target: t, way: ways[name], began: time.Now()}
				result, err := crowd.check(ctx, users)
				if result != nil {
					summary = append(summary, result.summary(name, users))
				}
				return err
			})
			if err != nil {
				errs = errors.Join(errs, fmt.Errorf("%s: %w", name, err))
			}
		}

		fmt.Print("\n", summary)
		if errs != nil || !c.Publish {
			return errs
		}

		out, err := exec.CommandContext(ctx, c.Binary, "--version").Output()
		if err != nil {
			return err
		}
		version, _, _ := strings.Cut(string(out), ",")
		return results.Publish(results.Page, "make crowd", fmt.Sprintf("%s\nMeasured with %s.\n", summary, version))
	})
}

// addDrainedNode adds a node without replicas as browsers.md describes, and makes it the first of the nodes.
func (t *target) addDrainedNode(ctx context.Context) (err error) {
	if _, err := t.run(ctx, "moves", "pause"); err != nil {
		return err
	}
	if t.nodes[0], err = t.Join(); err != nil {
		return err
	}
	if err := t.WaitReady(ctx); err != nil {
		return err
	}
	if _, err := t.run(ctx, "drain", t.nodes[0].Name); err != nil {
		return err
	}
	_, err = t.run(ctx, "moves", "resume")
	return err
}

type crowd struct {
	*target
	way    way
	began  time.Time // values contain the time of their write, counted from here
	writer *http.Client

	users    []*user
	news     *feed   // the prefix that most users watch
	own      []*feed // the prefixes of the others
	entrance gate    // users pass it before they reconnect
	stall    gate    // users who stall pass it after each message

	observer
	failoversSoFar float64
	mapVersion     uint64 // after the last step
}

// feed is a prefix with one key.
type feed struct {
	prefix  string
	version atomic.Int64
}

// check runs all steps. It continues after a broken promise, but returns no result if a step could not be completed.
func (c *crowd) check(ctx context.Context, users int) (*crowdResult, error) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.prepare(ctx, users); err != nil {
		return nil, err
	}

	start := func(stepCtx context.Context) error {
		return inParallel(c.users, func(u *user) error {
			if stepCtx.Err() == nil {
				running.Go(func() { u.run(ctx) })
			}
			return c.awaitUsers(stepCtx, []*user{u})
		})
	}
	change := func(ctx context.Context) error {
		wait.Sleep(ctx, 200*time.Millisecond) // the previous change must not delay this one
		return c.broadcast(ctx, load.Pace{Count: 1}, smallPadding)
	}
	series := func(ctx context.Context) error {
		return c.broadcast(ctx, load.Pace{Count: 100, Rate: 40}, smallPadding)
	}
	storm := func(ctx context.Context) error {
		c.entrance.open()
		return c.awaitUsers(ctx, c.users)
	}
	changeAll := func(ctx context.Context) error { return cmp.Or(c.changeAll(ctx), c.awaitUsers(ctx, c.users)) }

	r := &crowdResult{
		empty: &step{name: "no users", run: pause(2 * time.Second)},
		start: &step{name: "paced start", run: start, connects: true},
		idle:  &step{name: "idle", run: pause(bookmarkPeriod)},
		storm: &step{name: "all return", run: storm, connects: true},
	}

	// Single changes and series alternate, because the speed of a shared machine can halve within seconds.
	var broadcasts []*step
	for range 3 {
		before := &step{name: "one change", run: change}
		hundred := &step{name: "100 changes", run: series}
		after := &step{name: "one change", run: change}
		broadcasts = append(broadcasts, before, hundred, after)
		r.singles = append(r.singles, before, after)
		r.series = append(r.series, hundred)
	}

	plan := slices.Concat([]*step{r.empty, r.start, r.idle}, broadcasts, []*step{
		{name: "readers stall", run: c.stallReaders},
		{name: "kill -9, restart", run: c.crash, killsNode: true},
		r.storm,
		{name: "all keys change", run: changeAll},
	})

	var errs error
	fmt.Printf(stepFormat, stepHeader...)
	hasCrashed := false
	for _, step := range plan {
		err := c.measure(ctx, step)
		fmt.Print(step.row())

		// After the crash, the map changes for a while because the node regains its replicas.
		hasCrashed = hasCrashed || step.killsNode
		if step.mapChanges > 0 && !hasCrashed {
			step.verdict = errors.Join(step.verdict, fmt.Errorf("the map has changed %d times", step.mapChanges))
		}
		if failure := errors.Join(err, step.verdict); failure != nil {
			fmt.Printf("  FAILED: %v\n", failure)
			errs = errors.Join(errs, fmt.Errorf("%s: %w", step.name, failure))
		}
		if err != nil {
			return nil, errs
		}

		r.peakMemory = max(r.peakMemory, step.memory)
		if !step.killsNode {
			r.worstPut = max(r.worstPut, step.puts.Milliseconds(99))
		}
	}
	return r, errors.Join(errs, r.checkRatios())
}

// prepare creates the users, their role, and the first version of each key.
func (c *crowd) prepare(ctx context.Context, users int) (err error) {
	_, err = c.run(ctx, "role", "set", "web", "--request-rate=50", "--shared={news}/",
		"--grant=read,list,watch:{news}/", "--grant=read,list,watch:users/{$sub}/")
	if err != nil {
		return err
	}

	partitions, err := c.Partitions(ctx)
	if err != nil {
		return err
	}
	c.mapVersion = partitions.Version

	c.news = &feed{prefix: "{news}/"}
	var conn *connection
	for i := range users {
		subject := fmt.Sprint("u", i)
		u := &user{crowd: c, feed: c.news, stalls: i%stallerInterval == 1, progress: make(chan struct{}, 1)}
		u.address = net.IPv4(127, byte(1+i>>16), byte(i>>8), byte(i))
		if u.token, err = c.sign(subject); err != nil {
			return err
		}
		if i%c.way.usersPerConnection == 0 {
			conn = c.way.newConnection(c.target, u.address)
		}
		u.connection = conn
		if i%ownerInterval == ownerInterval-1 {
			u.feed = &feed{prefix: "users/{" + subject + "}/"}
			c.own = append(c.own, u.feed)
		}
		c.users = append(c.users, u)
	}

	context.AfterFunc(ctx, func() {
		for _, u := range c.users {
			u.connection.close()
		}
	})
	c.writer = &http.Client{Transport: &http.Transport{TLSClientConfig: c.tlsConfig(), MaxIdleConnsPerHost: pacedUsers}}
	return c.changeAll(ctx)
}

func pause(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		wait.Sleep(ctx, d)
		return ctx.Err()
	}
}

func inParallel[T any](items []T, do func(T) error) error {
	var group errgroup.Group
	group.SetLimit(pacedUsers)
	for _, item := range items {
		group.Go(func() error { return do(item) })
	}
	return group.Wait()
}

// awaitUsers waits until each user has a stream and the newest version of its key, unless the user is stalling.
func (c *crowd) awaitUsers(ctx context.Context, users []*user) error {
	for _, u := range users {
		for !u.isCurrent() && !u.isStalling() {
			select {
			case <-u.progress:
			case <-ctx.Done():
				return fmt.Errorf("the user at %s has version %d, want %d: %w",
					u.address, u.version.Load(), u.feed.version.Load(), ctx.Err())
			}
		}
	}
	return nil
}

// These are the sizes of values, apart from their version and time.
const smallPadding, largePadding = 100, 12_000

// change writes the next version of a key through the last node.
func (c *crowd) change(ctx context.Context, f *feed, padding int) error {
	value := fmt.Sprintf("%d@%d %s", f.version.Add(1), time.Since(c.began), strings.Repeat("x", padding))
	address := c.node(2).URL() + "/v1/kv/" + url.PathEscape(f.prefix+"key")
	idempotencyKey := rand.Text() // without it, a retry could write a version twice

	return retry(ctx, func() error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, address, strings.NewReader(value))
		if err != nil {
			return err
		}
		request.Header.Set("Authorization", "Bearer "+c.token)
		request.Header.Set("Idempotency-Key", idempotencyKey)
		response, err := c.writer.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("PUT %s: %s", address, response.Status)
		}
		return nil
	})
}

func (c *crowd) changeAll(ctx context.Context) error {
	return inParallel(append([]*feed{c.news}, c.own...), func(f *feed) error { return c.change(ctx, f, smallPadding) })
}

// broadcast changes the key that most users watch, and waits until they have all changes.
func (c *crowd) broadcast(ctx context.Context, pace load.Pace, padding int) error {
	change := func(ctx context.Context, _ int) error { return c.change(ctx, c.news, padding) }
	if _, err := load.Repeat(ctx, pace, []load.Call{change}); err != nil {
		return err
	}
	return c.awaitUsers(ctx, c.users)
}

// stallReaders writes several times as much as a stalled reader's window takes, and then lets those readers catch up.
func (c *crowd) stallReaders(ctx context.Context) error {
	c.ignoreStallers()
	c.stall.close()
	for range 3 {
		if err := c.broadcast(ctx, load.Pace{Count: 3, Rate: 20}, largePadding); err != nil {
			return err
		}
	}
	c.stall.open()
	return c.broadcast(ctx, load.Pace{Count: 1}, smallPadding)
}

// crash kills the node, changes all keys twice, and starts the node again. Meanwhile, the users wait at the entrance,
// as they would at a load balancer, so that they can all return at once.
func (c *crowd) crash(ctx context.Context) error {
	c.entrance.close()
	if err := c.node(0).Kill(); err != nil {
		return err
	}

	wait.Sleep(ctx, 3*time.Second) // the coordinator suspects a node after 1 s
	if err := cmp.Or(c.changeAll(ctx), c.changeAll(ctx), c.node(0).Start()); err != nil {
		return err
	}
	return c.WaitReady(ctx)
}
