package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const (
	// lockTime is longer than a failover, so a lock that a failover loses gets a second holder in time.
	lockTime = 10 * time.Second
	// trustedTime is how long a holder relies on its lock. redsync deducts the same 1 % for clock drift.
	trustedTime = lockTime * 99 / 100
	// rateLimit is how many requests for a key the limiter may admit in a day.
	rateLimit = 3
	// semaphoreLimit is how many holders a semaphore may have.
	semaphoreLimit = 2
	// keyInterval is the time between two new keys. So each fault hits keys that were just granted.
	keyInterval = 100 * time.Millisecond
	// semaphoreInterval is the same for semaphores. It is longer, because only a full semaphore shows a lost holder.
	semaphoreInterval = 5 * keyInterval
)

// grant is a time in which an application may rely on a lock, or in which an admitted request counts.
type grant struct {
	handle, key string
	from, until time.Time
}

// contender competes for locks, for places in a semaphore, or for admission by a rate limiter.
// Its application replies true or false to these requests. A rate limiter has only the first.
//
//	acquire HANDLE KEY SECONDS LIMIT
//	extend HANDLE
//	release HANDLE
type contender struct {
	library string
	app     app
	grants  []grant
	counts  map[string]int // counts "errors", and replies such as "acquire false"
}

func (c *contender) isLimiter() bool { return c.library == "redis_rate" }

// limit returns how many grants a key may have at once.
func (c *contender) limit() int {
	switch c.library {
	case "redis_rate":
		return rateLimit
	case "redis-semaphore":
		return semaphoreLimit
	default:
		return 1
	}
}

func (c *contender) ask(ctx context.Context, request ...string) bool {
	reply, err := c.app(ctx, request...)
	if err != nil {
		c.counts["errors"]++
		return false
	}
	c.counts[request[0]+" "+reply]++
	return reply == "true"
}

// step competes for the newest key, or for an older one, whose lock may have expired. After a success it extends or
// releases its previous lock, or lets that expire.
func (c *contender) step(ctx context.Context) {
	sent := time.Now()
	age := rand.N(time.Duration(2)) * rand.N(lockTime*3/2)
	interval := keyInterval
	if c.library == "redis-semaphore" {
		interval = semaphoreInterval
	}
	g := grant{handle: strconv.Itoa(len(c.grants)), key: fmt.Sprint(c.library, ":", sent.Add(-age).Truncate(interval).UnixMilli())}
	if !c.ask(ctx, "acquire", g.handle, g.key, fmt.Sprint(lockTime.Seconds()), strconv.Itoa(c.limit())) {
		return
	}
	g.from = time.Now()
	g.until = sent.Add(trustedTime)
	if c.isLimiter() {
		g.until = sent.Add(time.Hour)
	} else if len(c.grants) > 0 {
		c.finish(ctx, &c.grants[len(c.grants)-1])
	}
	c.grants = append(c.grants, g)
}

func (c *contender) finish(ctx context.Context, g *grant) {
	sent := time.Now()
	switch choice := rand.IntN(3); {
	case sent.After(g.until):
	case choice == 0:
		g.until = sent // a release that fails may have been applied
		c.ask(ctx, "release", g.handle)
	case choice == 1 && c.ask(ctx, "extend", g.handle):
		g.until = sent.Add(trustedTime)
	}
}

// excessGrants returns the grants that began while their key had as many others as it may have.
func excessGrants(grants []grant, limit int) (excess []grant) {
	byKey := map[string][]grant{}
	for _, g := range grants {
		byKey[g.key] = append(byKey[g.key], g)
	}
	for _, g := range grants {
		holders := 0
		for _, other := range byKey[g.key] {
			if !other.from.After(g.from) && other.until.After(g.from) {
				holders++
			}
		}
		if holders > limit {
			excess = append(excess, g)
		}
	}
	return excess
}

func redsyncApp(client redis.UniversalClient) app {
	locks := redsync.New(goredis.NewPool(client))
	held := map[string]*redsync.Mutex{}
	return func(ctx context.Context, request ...string) (_ string, err error) {
		ok := true
		switch handle := request[1]; request[0] {
		case "acquire":
			held[handle] = locks.NewMutex(request[2], redsync.WithExpiry(lockTime))
			if err = held[handle].TryLockContext(ctx); isTaken(err) {
				return "false", nil
			}
		case "extend":
			ok, err = held[handle].ExtendContext(ctx)
		default:
			ok, err = held[handle].UnlockContext(ctx)
		}
		return strconv.FormatBool(ok), err
	}
}

func limiterApp(client redis.UniversalClient) app {
	limiter := redis_rate.NewLimiter(client)
	return func(ctx context.Context, request ...string) (string, error) {
		result, err := limiter.Allow(ctx, request[2], redis_rate.Limit{Rate: rateLimit, Burst: rateLimit, Period: 24 * time.Hour})
		return strconv.FormatBool(err == nil && result.Allowed > 0), err
	}
}
