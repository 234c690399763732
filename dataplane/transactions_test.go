package dataplane

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// txnResponse is the response to POST /v1/txn. Its status is zero if the request has failed.
type txnResponse struct {
	status int
	header http.Header

	Code, Detail string
	Succeeded    bool
	FailedCheck  int `json:"failed_check"`
	Current      txnResult
	Results      []txnResult
}

type txnResult struct{ ETag, Value string }

// postTxn sends a transaction once. headers has names and values in turn.
func (c *testCluster) postTxn(ctx context.Context, at partition.NodeID, query, body string, headers ...string) (r txnResponse) {
	post, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.node(at).HTTPAddr()+"/v1/txn"+query, strings.NewReader(body))
	post.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		post.Header.Set(headers[i], headers[i+1])
	}
	response, err := c.client.Do(post)
	if err != nil {
		return txnResponse{Detail: err.Error()}
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&r); err != nil {
		return txnResponse{Detail: err.Error()}
	}
	r.status = response.StatusCode
	r.header = response.Header
	return r
}

func (r txnResponse) want(t *testing.T, status int, detail string) txnResponse {
	t.Helper()
	if r.status != status || !strings.Contains(r.Detail, detail) {
		t.Fatalf("got %d %q, want %d %q", r.status, r.Detail, status, detail)
	}
	return r
}

// mustTxn is postTxn for a transaction that must get status 200.
func (c *testCluster) mustTxn(at partition.NodeID, body string, headers ...string) txnResponse {
	c.t.Helper()
	return c.postTxn(c.t.Context(), at, "", body, headers...).want(c.t, http.StatusOK, "")
}

// forEach returns a JSON list with an object for each key.
func forEach(keys []string, members string) string {
	var objects []string
	for _, key := range keys {
		objects = append(objects, `{"key":"`+key+`",`+members+`}`)
	}
	return "[" + strings.Join(objects, ",") + "]"
}

// thenEach returns a transaction with the same operation for each key.
func thenEach(keys []string, members string) string { return `{"then":` + forEach(keys, members) + `}` }

const (
	opGet       = `"op":"get"`
	opIncrement = `"op":"increment","delta":1`
)

// keysIn returns keys for the partitions in turn.
func keysIn(count, partitions int) (keys []string) {
	for i := range count {
		keys = append(keys, keyOf(partition.ID(i%partitions), partitions, i))
	}
	return keys
}

// wantValues reads keys in one transaction. An absent key counts as empty.
func (c *testCluster) wantValues(at partition.NodeID, keys []string, want string) {
	c.t.Helper()
	results := c.mustTxn(at, thenEach(keys, opGet)).Results
	for i, key := range keys {
		if got := results[i].Value; got != want {
			c.t.Fatalf("%.20s: got %.20q of %d bytes, want %.20q of %d", key, got, len(got), want, len(want))
		}
	}
}

func TestTransactionAcrossPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 4)
		keys := keysIn(4, 4)

		written := c.mustTxn("n1", thenEach(keys, opIncrement), "Holdfast-Explain", "1")
		read := c.mustTxn("n2", thenEach(keys, opGet))
		var checks, route []string
		for i, key := range keys {
			if written.Results[i] != (txnResult{Value: "1"}) {
				t.Errorf("got %+v, want the sum without an ETag", written.Results[i])
			}
			checks = append(checks, fmt.Sprintf(`{"key":%q,"etag":%q}`, key, read.Results[i].ETag))
			route = append(route, fmt.Sprintf("%s (partition-%d)", c.coordinators.currentMap().Partitions[i].Primary, i))
		}
		if got, want := written.header.Get("Holdfast-Route"), "n1 (driver) > "+strings.Join(route, ", "); got != want {
			t.Errorf("got route %q, want %q", got, want)
		}

		swap := fmt.Sprintf(`{"checks":[%s],"then":%s,"else":%s,"return_current":true}`,
			strings.Join(checks, ","), forEach(keys, opIncrement), forEach(keys, opGet))
		for _, at := range []partition.NodeID{"n3", "n4"} { // the retry gets the first result, although its checks fail
			if r := c.mustTxn(at, swap, "Idempotency-Key", "once"); !r.Succeeded || r.Results[0].Value != "2" {
				t.Errorf("at %s: got %+v, want success with the ETags of the read", at, r)
			}
		}
		c.postTxn(t.Context(), "n1", "", thenEach(keys[1:], opIncrement), "Idempotency-Key", "once").want(t, 422, "Idempotency-Key")

		r := c.mustTxn("n1", swap)
		if r.Succeeded {
			t.Error("the swap succeeded with old ETags, want the else branch")
		}
		if r.FailedCheck != 0 {
			t.Errorf("got failed check %d, want 0", r.FailedCheck)
		}
		if r.Current != r.Results[0] {
			t.Errorf("got current %+v, want %+v as the else branch read it", r.Current, r.Results[0])
		}
		if got := r.Results[3].Value; got != "2" {
			t.Errorf("the else branch read %q from the last key, want 2", got)
		}

		c.do("n1", http.MethodPut, "text", []byte("x"))
		c.postTxn(t.Context(), "n1", "", thenEach(append(keys, "text"), opIncrement)).want(t, 422, "then[4]")
		c.wantValues("n4", keys, "2")
	})
}

// No transaction fails or needs recovery, and each read has the right sum. The coordinators are down.
func TestCompetingTransactionsAllProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, 8)
		c.coordinators.isDown.Store(true)
		accounts := keysIn(10, 8)

		began := time.Now()
		var clients sync.WaitGroup
		for i := range 64 {
			at := partition.NodeID(fmt.Sprint("n", 1+i%3))
			clients.Go(func() {
				for round := range 3 {
					transfer := fmt.Sprintf(`{"then":[{"op":"increment","key":%q,"delta":-2},%s}`, accounts[i%10],
						forEach([]string{accounts[(i+1+round)%10], accounts[(i+8)%10]}, opIncrement)[1:])
					if r := c.postTxn(t.Context(), at, "", transfer); !r.Succeeded {
						t.Errorf("client %d: got %+v, want success", i, r)
					}
					if round == i%8 {
						c.wantZeroSum(at, accounts)
					}
				}
			})
		}
		clients.Wait()

		c.wantZeroSum("n1", accounts)
		if took := time.Since(began); took >= time.Second {
			t.Errorf("got %v of virtual time, want no wait for recovery", took)
		}
	})
}

func (c *testCluster) wantZeroSum(at partition.NodeID, accounts []string) {
	r := c.postTxn(c.t.Context(), at, "", thenEach(accounts, opGet))
	sum := 0
	for _, result := range r.Results {
		balance, _ := strconv.Atoi(result.Value) // an absent account has nothing
		sum += balance
	}
	if !r.Succeeded || sum != 0 {
		c.t.Errorf("got %+v, want a sum of 0", r)
	}
}

func TestTransactionWithMostAndLongestKeys(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{1, 128} {
		synctest.Test(t, func(t *testing.T) {
			c := newConfiguredCluster(t, 2, partitions, func(c *Config) { c.InboxBytes = 16 << 20 })
			keys := numberedKeys(transaction.MaxKeys, request.MaxKeySize)
			const largest = "9223372036854775807"
			body := fmt.Sprintf(`{"checks":%s,"then":%s,"else":%s}`,
				forEach(keys, `"absent":true`), forEach(keys, `"op":"increment","delta":`+largest), forEach(keys, `"op":"delete"`))

			if route := c.mustTxn("n1", body, "Idempotency-Key", "a", "Holdfast-Explain", "1").header.Get("Holdfast-Route"); len(route) > 256 {
				t.Errorf("got route %q, want a short one", route)
			}

			c.postTxn(t.Context(), "n1", "", `{"checks":[{"key":"one more","absent":true}],`+thenEach(keys, `"op":"delete"`)[1:]).want(t, 400, "4097 keys")
			c.wantValues("n2", keys, largest)

			c.mustTxn("n2", body)
			c.wantValues("n1", keys, "")
			c.awaitTransactions()
		})
	}
}

// transactOperation returns the operation of a transaction, for request.Call.
func transactOperation(t transaction.Transaction) replica.Operation {
	return replica.NewOperation(replica.Transact, &t)
}

// call runs operations without the cost of JSON. All must get a response.
func (c *testCluster) call(at partition.NodeID, ops ...replica.Operation) []request.Result {
	results := make([]request.Result, len(ops))
	call := c.node(at).requests.NewCall(c.t.Context(), "client", 10*time.Second)
	call.Do(ops, results)
	for i, r := range results {
		if r.Failure != nil {
			c.t.Errorf("operation %d: %v", i, r.Failure)
		}
	}
	return results
}

// putSizes returns a transaction that gives each key a value of its size.
func putSizes(keys []string, sizes ...int) replica.Operation {
	var t transaction.Transaction
	for i, size := range sizes {
		t.Then = append(t.Then, transaction.Op{Action: transaction.Put, Key: []byte(keys[i]), Value: slices.Repeat([]byte("v"), size)})
	}
	return transactOperation(t)
}

func TestLargestTransactionAcrossPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, 2)
		keys := keysIn(2, 2)
		const rest = 64 // the keys and the encoding take some bytes
		c.call("n1", putSizes(keys, transaction.MaxBytes-rest, 1))

		touch := thenEach(keys, `"op":"touch","ttl":"1h"`)
		c.do("n1", http.MethodPut, keys[1], make([]byte, rest))
		c.mustTxn("n2", touch)

		c.do("n1", http.MethodPut, keys[1], make([]byte, rest+1))
		c.postTxn(t.Context(), "n1", "", thenEach(keys, opGet)).want(t, 413, "then[1]")
		c.postTxn(t.Context(), "n1", "", touch).want(t, 413, "then[1]")

		for _, size := range []int{40 << 10, 200 << 10} { // at first, only the sum needs reserved memory
			value := strings.Repeat("v", size)
			c.mustTxn("n1", thenEach(keys, `"op":"put","value":"`+value+`"`))
			c.wantValues("n2", keys, value)
		}
		c.awaitTransactions()
	})
}

// The Prepare that waits for the lock must leave room for the large Decide that ends the lock.
func TestLargeTransactionsDoNotBlockEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 2, 2, func(c *Config) { c.Executors = 1 })
		c.makePrimary("n1")
		keys := keysIn(2, 2)
		c.mustTxn("n1", thenEach(keys, opIncrement))
		c.network.Delay("n2", "n1", 10*time.Millisecond)
		began := time.Now()
		var first sync.WaitGroup
		first.Go(func() { c.call("n1", putSizes(keys, 1, 4<<20)) })
		synctest.Wait()
		c.call("n1", putSizes(keys, 4<<20, 1))
		first.Wait()
		if took := time.Since(began); took >= time.Second {
			t.Errorf("got %v of virtual time, want no wait for a timeout", took)
		}
	})
}

func TestCallRunsTransactionsBesideOtherOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, 2)
		keys := keysIn(4, 2)
		checks := transactOperation(transaction.Transaction{Checks: []transaction.Check{
			{Key: []byte(keys[2]), Condition: transaction.Absent}, {Key: []byte(keys[3]), Condition: transaction.Exists},
		}})
		results := c.call("n1", checks, replica.Operation{Action: replica.Put, Key: []byte("other")}, putSizes(keys, 1, 1))
		if r, err := transaction.DecodeResult(results[0].Response.Value); err != nil || r.FailedCheck != 1 {
			t.Errorf("got %+v, %v, want that check 1 fails", r, err)
		}
		if slices.ContainsFunc(results[1:], func(r request.Result) bool { return r.Response.Outcome != replica.Done }) {
			t.Errorf("got %+v, want two writes", results[1:])
		}
		c.wantValues("n2", keys[:2], "v")
	})
}

func TestWatchesAndListsSeeOnlyCommittedTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newReadyCluster(t, 4, 8)
		w := startWatch(t, c.node("n4"), "")
		w.awaitKeys(0, 0)

		var puts []string
		for i := range 16 {
			puts = append(puts, fmt.Sprintf(`{"op":"put","key":"key-%d","value":"value-%d"}`, i, i))
		}
		for i, condition := range []string{"exists", "absent"} {
			c.mustTxn("n1", fmt.Sprintf(`{"checks":[{"key":%q,%q:true}],"then":[%s]}`, keyOf(7, 8, 0), condition, strings.Join(puts, ",")))
			status, page := c.request(c.node("n2"), http.MethodGet, "/v1/kv?prefix=key-", nil)
			if status != http.StatusOK || strings.Count(page, `"key-`) != i*len(puts) {
				t.Errorf("got %d %s, want %d keys", status, page, i*len(puts))
			}
		}

		w.awaitKeys(0, len(puts))
		w.stop()
		for key := range w.keys {
			if w.changes[key] != 1 {
				t.Errorf("%s: got %d changes, want 1", key, w.changes[key])
			}
		}
	})
}
