package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/budget"
)

// A client that reads a list slowly must not keep the memory that others wait for.
func TestSlowListIsStopped(t *testing.T) {
	t.Parallel()
	for _, accept := range []string{"application/json", "application/x-ndjson"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			for i := range 16 {
				f.values[fmt.Sprint("key", i)] = fakeValue{value: make([]byte, 60<<10), sequence: uint64(i + 1)}
			}
			const value = 1 << 20
			g, c := servePipes(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: 4 * value})

			fmt.Fprintf(c, "GET /v1/kv?values=true HTTP/1.1\r\nHost: localhost\r\nAccept: %s\r\n\r\n", accept)
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}

			var reader sync.WaitGroup
			defer reader.Wait()
			defer c.Close()
			reader.Go(func() {
				for err == nil {
					advance(time.Second)
					_, err = io.CopyN(io.Discard, r.Body, 8<<10)
				}
			})

			advance(2 * budget.SlowTransferGrace)
			other := g.requests.ResponseMemory.Add()
			if !g.requests.ResponseMemory.Reserve(t.Context(), other, value) {
				t.Errorf("%s: a reader got no memory, because the client of a list is slow", accept)
			}
			g.requests.ResponseMemory.Remove(other)
			g.requests.ResponseMemory.Release(other.Reserved())
		})
	}
}
