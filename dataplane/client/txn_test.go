package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// A transaction is applied once, however often the client or the application sends it.
func TestTxnIsAppliedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const key = "{once}"
		transport := &lossyTransport{Transport: memnet.NewHTTPTransport()}
		t.Cleanup(transport.CloseIdleConnections)
		node := memnet.NewHTTPServer(newFakeNode())
		defer node.Close()
		c, err := client.New(client.Config{Servers: []string{node.URL}, Transport: transport, Timeout: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		txn := c.Txn().Then(client.IncrementOp(key, 1))
		transport.lose.Store(1000)
		if _, err := txn.Do(t.Context()); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Fatalf("without a response: got %v, want %v", err, client.ErrOutcomeUnknown)
		}

		transport.lose.Store(1)
		retried, err := txn.Do(t.Context())
		if err != nil {
			t.Fatalf("retried: %v", err)
		}
		if sum := retried.Results[0].Sum; sum != 1 {
			t.Errorf("retried: got sum %d, want 1", sum)
		}
		if retried.Info.Attempts != 2 {
			t.Errorf("retried: got %d attempts, want 2", retried.Info.Attempts)
		}

		if r, err := txn.Do(t.Context()); !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("after its success: got %+v, %v, want %v", r, err, client.ErrNotApplied)
		}
		if r, err := c.Txn().Then(client.IncrementOp(key, 1)).Do(t.Context()); err != nil || r.Results[0].Sum != 2 {
			t.Errorf("another transaction: got %+v, %v, want sum 2", r, err)
		}

		response, _, err := c.TxnJSON(t.Context(), []byte(`{"then":[{"op":"increment","key":"{once}","delta":40}]}`), client.IdempotencyKey("add 40"))
		if err != nil || !contains(response, `"value":"42"`) {
			t.Errorf("in JSON: got %s, %v, want 42", response, err)
		}

		named := c.Txn().Then(client.IncrementOp(key, 1))
		transport.lose.Store(1000)
		_, _ = named.Do(t.Context(), client.IdempotencyKey("first"))
		transport.lose.Store(0)
		_, err = named.Do(t.Context(), client.IdempotencyKey("second"))
		if !errors.Is(err, client.ErrInvalid) || !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("retried under another name: got %v, want that it is invalid, and the outcome still unknown", err)
		}
		if r, err := named.Do(t.Context()); err != nil || r.Results[0].Sum != 43 {
			t.Errorf("retried without its name: got %+v, %v, want sum 43", r, err)
		}
	})
}

// After a call with an unknown outcome, only the remembered result of a write tells the outcome.
func TestOutcomeOfTxnStaysUnknown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, then := range map[string]http.HandlerFunc{
			"no primary":    problem(503, "unavailable"),
			"a check fails": func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"succeeded":false,"results":[]}`) },
			// A participant rejects these before the home has looked up the Idempotency-Key.
			"overloaded": problem(429, "overloaded"),
			"full disk":  problem(507, "disk-full"),

			"no such check":   func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"failed_check":1,"results":[]}`) },
			"no connection":   nil,
			"another request": problem(422, "idempotency-key-reused"),
		} {
			var isSecond atomic.Bool
			url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if !isSecond.Load() || then == nil {
					panic(http.ErrAbortHandler) // the node may have applied the transaction
				}
				then(w, r)
			})

			txn := newClient(t, url).Txn().If(client.Absent("k")).Then(client.PutOp("k", nil))
			for call := range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				r, err := txn.Do(ctx)
				cancel()
				if !errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrNotApplied) {
					t.Errorf("%s, call %d: got %+v, %v, want %v", name, call+1, r, err, client.ErrOutcomeUnknown)
				}
				isSecond.Store(true)
			}
		}
	})
}

func TestDirectTxnGoesToItsHome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const low, high = "bar", "foo" // their hash slots are 5061 and 12182
		home, _ := serve(t, newFakeNode().ServeHTTP)
		other, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/v1/partitions":
				io.WriteString(w, `{"partitions":[{"id":0,"primary":"n1"},{"id":1,"primary":"n2"}]}`)
			case "/v1/nodes":
				fmt.Fprintf(w, `{"nodes":[{"id":"n2","http_addr":%q}]}`, strings.TrimPrefix(home, "http://"))
			default:
				problem(400, "not-the-home")(w, r)
			}
		})

		c, err := client.New(client.Config{Servers: []string{other}, Routing: client.Direct})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		for _, keys := range [][3]string{{high, low, low}, {low, high, low}, {low, low, high}} {
			if _, err := c.Txn().If(client.Absent(keys[0])).Then(client.DeleteOp(keys[1])).Else(client.DeleteOp(keys[2])).Do(t.Context()); err != nil {
				t.Errorf("%q: %v", keys, err)
			}
		}
	})
}
