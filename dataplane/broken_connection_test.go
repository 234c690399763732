package dataplane

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
)

// The connection to the primary breaks while a write is on its way, or its answer. The write's condition
// does not hold. The client learns that, and not that the outcome is unknown (Q4).
func TestConditionFailsAfterBrokenConnection(t *testing.T) {
	t.Parallel()
	const transaction = `{"checks":[{"key":"k","absent":true}],"then":[{"op":"put","key":"k","value":"v"}]`
	for _, test := range []struct {
		name, method, path, body string
		status                   int
		want                     string
	}{
		{"put", http.MethodPut, "/v1/kv/k", "v", 412, "precondition-failed"},
		{"batch", http.MethodPost, "/v1/batch", `{"operations":[{"op":"put","key":"k","value":"v","if_none_match":"*"}]}`, 200, `"status":412`},
		{"transaction", http.MethodPost, "/v1/txn", transaction + `}`, 200, `"succeeded":false`},
		{"transaction of two rounds", http.MethodPost, "/v1/txn", transaction + `,"else":[{"op":"get","key":"k"}]}`, 200, `"value":"large`},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1)
				c.makePrimary("n1")
				if status, body := c.do("n2", http.MethodPut, "k", []byte(strings.Repeat("large", 100_000))); status != http.StatusCreated {
					t.Fatalf("put: got %d %s, want 201", status, body)
				}
				for _, lost := range [][2]partition.NodeID{{"n2", "n1"}, {"n1", "n2"}} {
					r, err := http.NewRequestWithContext(t.Context(), test.method, "http://"+c.node("n2").HTTPAddr()+test.path, strings.NewReader(test.body))
					if err != nil {
						t.Fatal(err)
					}
					r.Header.Set("Content-Type", "application/json")
					if test.method == http.MethodPut {
						r.Header.Set("If-None-Match", "*")
					}
					synctest.Wait() // the next write is the request, or its answer
					c.network.Drop(string(lost[0]), string(lost[1]))
					response, err := c.client.Do(r)
					if err != nil {
						t.Fatal(err)
					}
					body, err := io.ReadAll(response.Body)
					response.Body.Close()
					if err != nil || response.StatusCode != test.status || !strings.Contains(string(body), test.want) {
						t.Errorf("a write from %s to %s is lost: got %d %.200s, %v, want %d with %s", lost[0], lost[1], response.StatusCode, body, err, test.status, test.want)
					}
				}
			})
		})
	}
}
