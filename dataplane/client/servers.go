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

	type avoided struct {
		url   string
		until int64
	}
	first := make([]string, 0, len(l.urls))
	var last []avoided
	now := int64(time.Since(l.createdAt))
	for i := range l.urls {
		url := l.urls[(start+i)%len(l.urls)]
		until := l.avoidUntil[url].Load()

		// The compare-and-swap ensures that only one operation probes the server.
		isProbeDue := mayRetry && len(first) == 0 && now >= until
		if until == 0 || (isProbeDue && l.avoidUntil[url].CompareAndSwap(until, now+int64(avoidTime))) {
			first = append(first, url)
		} else {
			last = append(last, avoided{url, until})
		}
	}

	slices.SortStableFunc(last, func(a, b avoided) int { return cmp.Compare(a.until, b.until) })
	for _, s := range last {
		first = append(first, s.url)
	}
	return first
}

// isAvoided reports whether a configured server has failed to respond, or was about to stop, within avoidTime.
func (l *serverList) isAvoided(url string) bool {
	until := l.avoidUntil[url]
	return until != nil && int64(time.Since(l.createdAt)) < until.Load()
}

// observe notes whether a server has responded to an attempt.
func (l *serverList) observe(url string, hasResponded bool) {
	switch until := l.avoidUntil[url]; {
	case until == nil: // direct routing has chosen the server
	case !hasResponded:
		until.Store(int64(time.Since(l.createdAt) + avoidTime))
	case until.Load() != 0:
		until.Store(0)
	}
}

// serverOrder returns the servers in the order in which an operation tries them. target is the first
// server if the map has chosen that server, and "" otherwise.
func (c *Client) serverOrder(ctx context.Context, op *operation) (servers []string, target string) {
	servers = c.servers.order(!op.once)
	if c.router == nil || !op.hasTimeout() || op.key == "" {
		return servers, ""
	}

	target = c.router.serverFor(ctx, op.key, op.write)
	if target == "" || c.servers.isAvoided(target) {
		return servers, ""
	}
	servers = slices.DeleteFunc(servers, func(s string) bool { return s == target })
	return append([]string{target}, servers...), target
}
