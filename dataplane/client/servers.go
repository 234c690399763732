package client

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// avoidTime is how long operations begin elsewhere after a server has not responded, or has closed a connection.
const avoidTime = 5 * time.Second

// notAvoided is the value of serverList.avoidUntil for a healthy server.
const notAvoided = 0

// reasonMaxAge is the reason that a healthy node gives when it closes a connection or a stream because of its age.
// The client then chooses a server again.
const reasonMaxAge = "max-age"

// serverList holds the configured servers, and tracks which of them have not responded. It is safe for
// concurrent use.
type serverList struct {
	urls       []string
	roundRobin bool
	next       atomic.Uint32 // with roundRobin, selects the first server of the next operation
	createdAt  time.Time
	// avoidUntil holds the time until which each server is avoided, in nanoseconds since createdAt. An expired time
	// remains until an attempt finds the server healthy, which resets it to notAvoided.
	avoidUntil map[string]*atomic.Int64
}

func newServerList(urls []string, roundRobin bool) *serverList {
	l := &serverList{urls: urls, roundRobin: roundRobin, createdAt: time.Now(), avoidUntil: map[string]*atomic.Int64{}}
	for _, url := range urls {
		l.avoidUntil[url] = new(atomic.Int64)
	}
	return l
}

// chooseOrder returns the servers in the order in which one operation tries them, and advances the round robin.
// Avoided servers come last, the latest failure at the end. After avoidTime, one operation claims the probe of such a
// server, and tries it first. Because the probe may fail, it requires an operation that may be retried elsewhere.
func (l *serverList) chooseOrder(mayRetry bool) []string {
	start := 0
	if l.roundRobin {
		start = int(l.next.Add(1) % uint32(len(l.urls)))
	}

	type avoidedServer struct {
		url   string
		until int64
	}
	ordered := make([]string, 0, len(l.urls))
	var avoided []avoidedServer
	now := l.now()
	for i := range l.urls {
		url := l.urls[(start+i)%len(l.urls)]
		until := l.avoidUntil[url].Load()
		if until == notAvoided {
			ordered = append(ordered, url)
			continue
		}

		// Only the first server is certain to be tried, so only that one can be probed.
		isProbeDue := mayRetry && len(ordered) == 0 && now >= until
		if isProbeDue && l.claimProbe(url, until, now) {
			ordered = append(ordered, url)
		} else {
			avoided = append(avoided, avoidedServer{url: url, until: until})
		}
	}

	slices.SortStableFunc(avoided, func(a, b avoidedServer) int { return cmp.Compare(a.until, b.until) })
	for _, server := range avoided {
		ordered = append(ordered, server.url)
	}
	return ordered
}

// now returns the time in the unit of avoidUntil. Counting from createdAt makes it monotonic.
func (l *serverList) now() int64 { return int64(time.Since(l.createdAt)) }

// claimProbe makes all other operations avoid a server for another avoidTime, so that only the caller probes it.
// It returns false if another operation has changed the server's time since the caller read it as until.
func (l *serverList) claimProbe(url string, until, now int64) bool {
	return l.avoidUntil[url].CompareAndSwap(until, now+int64(avoidTime))
}

// isAvoided reports whether a configured server has failed to respond, or was about to stop, within avoidTime.
func (l *serverList) isAvoided(url string) bool {
	until := l.avoidUntil[url]
	return until != nil && l.now() < until.Load()
}

// observe records the result of an attempt. A server that was not healthy is avoided for avoidTime.
func (l *serverList) observe(url string, isHealthy bool) {
	until, isConfigured := l.avoidUntil[url]
	if !isConfigured {
		return // direct routing has chosen the server
	}

	if !isHealthy {
		until.Store(l.now() + int64(avoidTime))
	} else if until.Load() != notAvoided {
		until.Store(notAvoided)
	}
}

// chooseServers returns the servers in the order in which an operation tries them. If direct routing has chosen a
// server from the partition map, that server comes first and is also returned as target. Otherwise target is "".
func (c *Client) chooseServers(ctx context.Context, op *operation) (servers []string, target string) {
	mayRetry := !op.lacksIdempotency
	servers = c.withStandIns(c.servers.chooseOrder(mayRetry))
	if c.router == nil || !op.namesKeys() || op.key == "" {
		return servers, ""
	}

	target = c.router.chooseServer(ctx, op)
	if target == "" || c.servers.isAvoided(target) {
		return servers, ""
	}
	return withFirst(servers, target), target
}

func withFirst(servers []string, first string) []string {
	others := slices.DeleteFunc(servers, func(s string) bool { return s == first })
	return append([]string{first}, others...)
}
