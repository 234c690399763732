package processtest

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// limitWatches returns the edits that set the limit of watches in either proxy's file.
func limitWatches(limit string) []string {
	return []string{
		"holdfast_watches 20000", "holdfast_watches " + limit,
		"sc2_conn_cur gt 20000", "sc2_conn_cur gt " + limit,
	}
}

func TestProxiesLeaveRoomBesideWatches(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()

	for _, file := range []string{"haproxy.cfg", "nginx.conf"} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			proxy := startProxy(t, file, streamingNodes(t), limitWatches("2")...)

			// Every admitted request stays open.
			for _, step := range []struct {
				request string
				want    int
			}{
				{"GET /v1/kv/a", http.StatusOK},

				// A watch and a long poll use up the limit.
				{"POST /v1/watch", http.StatusOK},
				{"GET /v1/kv/a?wait=30s", http.StatusOK},

				{"POST /v1/watch", http.StatusTooManyRequests},
				{"GET /v1/watch?prefix=a", http.StatusTooManyRequests},
				{"GET /v1/kv/a?wait=30s", http.StatusTooManyRequests},
				{"GET /v1/kv/a?ignore=ttl&wait=1ms", http.StatusTooManyRequests},
				{"GET /v1/kv/a?%77ait=30s", http.StatusTooManyRequests},

				{"PUT /v1/kv/a?timeout=5s", http.StatusOK},
				{"POST /v1/txn", http.StatusOK},
				{"GET /v1/kv/v1/watch", http.StatusOK},
				{"GET /v1/kv/a&wait=%20", http.StatusOK},
				{"GET /v1/kv?prefix=%2F?wait=", http.StatusOK},
			} {
				text := step.request + " HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n"
				if got := openRequest(t, proxy, text); got != step.want {
					t.Errorf("%s: got %d, want %d", step.request, got, step.want)
				}
			}
		})
	}
}

func TestProxiesAdmitWatchesAfterOthersEnd(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4, Redis: true})
	for _, n := range c.Nodes {
		waitUntilReady(t, n)
	}

	for _, file := range []string{"haproxy.cfg", "nginx.conf"} {
		proxy := startProxy(t, file, c.Nodes, limitWatches("3")...)
		wantWatch := func(t *testing.T, want int) {
			t.Helper()
			waitUntil(t, time.Minute, fmt.Sprintf("a watch gets %d", want), func() error {
				if got := openRequest(t, proxy, "GET /v1/watch?key=k HTTP/1.1\r\nHost: localhost\r\n\r\n"); got != want {
					return fmt.Errorf("got %d", got)
				}
				return nil
			})
		}

		// The watches of a subtest end with it.
		t.Run(file+" at the limit", func(t *testing.T) {
			for range c.Nodes {
				wantWatch(t, http.StatusOK)
			}
			wantWatch(t, http.StatusTooManyRequests)

			// The rejection does not make the proxy avoid a node. Each has one watch, so nginx prefers none of them.
			must(t, checkNodesBehind(t.Context(), proxy, nodeOfGet, []string{"n1", "n2", "n3"}))
		})

		wantWatch(t, http.StatusOK)
	}
}
