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

// reasonMaxAge is why a healthy node ends a connection or a stream. The client then chooses a server again.
const reasonMaxAge = "max-age"

// serverList holds the configured servers, and tracks which of them have not responded. It is safe for
// concurrent use.
type serverList struct {
	urls       []string
	roundRobin bool
	next       atomic.Uint32 // only roundRobin uses next
	createdAt  time.Time
	// avoidUntil holds the time, counted from createdAt, until which each server is avoided. It is 0 unless the
	// server's last attempt received no response.
	avoidUntil map[string]*atomic.Int64
}

func newServerList(urls []string, roundRobin bool) *serverList {
	l := &serverList{urls: urls, roundRobin: roundRobin, createdAt: time.Now(), avoidUntil: map[string]*atomic.Int64{}}
	for _, url := range urls {
		l.avoidUntil[url] = new(atomic.Int64)
	}
	return l
}

// order returns the servers in the order in which an operation tries them. Servers that have not responded come
// last, the latest failure at the end. After avoidTime, one operation retries such a server first, if
// the operation may be retried elsewhere.
func (l *serverList) order(mayRetry bool) []string {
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
	now := int64(time.Since(l.createdAt))
	for i := range l.urls {
		url := l.urls[(start+i)%len(l.urls)]
		until := l.avoidUntil[url].Load()
		if until == 0 {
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

// claimProbe makes all other operations avoid a server for another avoidTime, so that only the caller probes it.
// It returns false if another operation has changed the server's time since the caller read it as until.
func (l *serverList) claimProbe(url string, until, now int64) bool {
	return l.avoidUntil[url].CompareAndSwap(until, now+int64(avoidTime))
}

// isAvoided reports whether a configured server has failed to respond, or was about to stop, within avoidTime.
func (l *serverList) isAvoided(url string) bool {
	until := l.avoidUntil[url]
	return until != nil && int64(time.Since(l.createdAt)) < until.Load()
}

// observe notes whether a server has responded to an attempt.
func (l *serverList) observe(url string, hasResponded bool) {
	until, isConfigured := l.avoidUntil[url]
	if !isConfigured {
		return // direct routing has chosen the server
	}

	if !hasResponded {
		until.Store(int64(time.Since(l.createdAt) + avoidTime))
	} else if until.Load() != 0 {
		until.Store(0)
	}
}

// serverOrder returns the servers in the order in which an operation tries them. target is the first
// server if the map has chosen that server, and "" otherwise.
func (c *Client) serverOrder(ctx context.Context, op *operation) (servers []string, target string) {
	mayRetry := !op.lacksIdempotency
	servers = c.servers.order(mayRetry)
	if c.router == nil || !op.namesKeys() || op.key == "" {
		return servers, ""
	}

	target = c.router.serverFor(ctx, op.key, op.write)
	if target == "" || c.servers.isAvoided(target) {
		return servers, ""
	}
	servers = slices.DeleteFunc(servers, func(s string) bool { return s == target })
	return append([]string{target}, servers...), target
}
