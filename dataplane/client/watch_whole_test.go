package client_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// wholeStreams serves one stream after the other, each a list of messages. The last stream stays open.
func wholeStreams(t *testing.T, streams ...[]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if prefer := r.Header.Get("Prefer"); prefer != "whole-transactions" || strings.Contains(string(body), "whole") {
			t.Errorf("got Prefer %q and the body %s, want only the header, which older nodes ignore", prefer, body)
		}

		w.Header().Set("Holdfast-Node", "n1")
		w.Header().Set("Content-Type", "application/x-ndjson")
		fmt.Fprintln(w, strings.Join(streams[0], "\n"))
		http.NewResponseController(w).Flush()
		if streams = streams[1:]; len(streams) == 0 {
			<-r.Context().Done()
		}
	}
}

func change(key string, partition, sequence int) string {
	return fmt.Sprintf(`{"type":"put","key":%q,"partition":%d,"sequence":%d}`, key, partition, sequence)
}

func TestWatchWithholdsChangesUntilTheirRelease(t *testing.T) {
	t.Parallel()
	const start = `{"events":[{"type":"synced"}],"cursor":"c1"}`
	withheld := `{"events":[` + change("a", 1, 1) + "," + change("b", 1, 1) + `],"released":[]}`
	last := `{"events":[` + change("last", 9, 1) + `],"cursor":"c2"}`

	// Each event is given as its key or kind, a plus sign for More, and its cursor.
	for name, test := range map[string]struct {
		streams [][]string
		want    string
	}{
		"released later": {
			[][]string{{start, withheld, `{"events":[` + change("c", 2, 1) + `],"released":[[1,1],[2,1]]}`, last}},
			"synced@c1 a+@c1 b+@c1 c@c1 last@c2",
		},
		"released without events": {
			[][]string{{start, withheld, `{"events":[],"released":[[1,1]],"cursor":"c3"}`, last}},
			"synced@c1 a+@c1 b@c3 last@c2",
		},
		"overtaken": {[][]string{{start, withheld, last}}, "synced@c1 last@c2"},
		"released before a bookmark": {
			[][]string{{start, withheld, `{"events":[{"type":"bookmark"}],"released":[[1,1]],"cursor":"c3"}`, last}},
			"synced@c1 a+@c1 b@c1 bookmark@c3 last@c2",
		},
		"replayed by an older node": {
			[][]string{{start, withheld}, {strings.Replace(withheld, `,"released":[]`, "", 1), last}},
			"synced@c1 a+@c1 b@c1 last@c2",
		},
		"released twice": {
			[][]string{{start, withheld, `{"events":[],"released":[[1,1]]}`}, {withheld, `{"events":[],"released":[[1,1]]}`, last}},
			"synced@c1 a+@c1 b@c1 last@c2",
		},
		"dropped by a resync": {
			[][]string{{start, withheld, `{"events":[{"type":"resync"}]}`, start, `{"events":[],"released":[[1,1]]}`, last}},
			"synced@c1 resync@ synced@c1 last@c2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inMemory(t, func(t *testing.T, c *client.Client, _ *memnet.Network) {
				var got []string
				for e, err := range c.Watch(t.Context(), "", client.WholeTransactions()) {
					if err != nil {
						t.Fatal(err)
					}

					text := cmp.Or(e.Key, e.Kind.String())
					if e.More {
						text += "+"
					}
					got = append(got, text+"@"+e.Cursor)
					if e.Key == "last" {
						break
					}
				}
				if !slices.Equal(got, strings.Fields(test.want)) {
					t.Errorf("got %v, want %s", got, test.want)
				}
			}, wholeStreams(t, test.streams...))
		})
	}
}

// A node that is cut off may still serve some partitions, and so pass the readiness check.
func TestWatchLeavesCutOffNodeAtOnceAfterMaxAge(t *testing.T) {
	t.Parallel()
	const cutOff = `{"type":"bookmark","behind":[0,1,2],"partitions":4}`
	for name, test := range map[string]struct {
		before, after string // the last bookmark of the old stream, and the first of the new one
		leaves        bool
	}{
		"cut off":              {`{"type":"bookmark"}`, cutOff, true},
		"catching up":          {`{"type":"bookmark"}`, `{"type":"bookmark","behind":[0,1,2,3],"partitions":4}`, false},
		"all nodes are behind": {cutOff, cutOff, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			streams := 0
			inMemory(t, func(t *testing.T, c *client.Client, _ *memnet.Network) {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				for range c.Watch(ctx, "") {
					continue
				}
				if hasLeft := streams > 2; hasLeft != test.leaves {
					t.Errorf("got %d streams, want more than two: %t", streams, test.leaves)
				}
			}, script(func(_ string, send func(cursor, events string), ctx context.Context) {
				streams++
				if streams == 1 {
					send("c1", synced)
					send("c1", test.before)
					send("c1", `{"type":"end","reason":"max-age"}`)
					return
				}
				for wait.Sleep(ctx, time.Second) {
					send("c1", test.after)
				}
			}))
		})
	}
}
