package dataplane

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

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
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.node(at).HTTPAddr()+"/v1/txn"+query, strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	response, err := c.client.Do(request)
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
		swap := fmt.Sprintf(`{"checks":[%s],"then":%s,"else":%s,"return_current":true}`, strings.Join(checks, ","), forEach(keys, opIncrement), forEach(keys, opGet))
		for _, at := range []partition.NodeID{"n3", "n4"} { // the retry gets the first result, although its checks fail
			if r := c.mustTxn(at, swap, "Idempotency-Key", "once"); !r.Succeeded || r.Results[0].Value != "2" {
				t.Errorf("at %s: got %+v, want success with the ETags of the read", at, r)
			}
		}
		c.postTxn(t.Context(), "n1", "", thenEach(keys[1:], opIncrement), "Idempotency-Key", "once").want(t, 422, "Idempotency-Key")
		if r := c.mustTxn("n1", swap); r.Succeeded || r.FailedCheck != 0 || r.Current != r.Results[0] || r.Results[3].Value != "2" {
			t.Errorf("got %+v, want the else branch", r)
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
