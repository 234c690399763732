package lock_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
)

// fakeNode serves the requests of the example, because the tests of this package must import no server. Package
// clustertest tests locks with a real node.
type fakeNode struct {
	mu     sync.Mutex
	values map[string][]byte
}

// step is a check or an operation of a transaction.
type step struct {
	Op     string `json:"op"`
	Key    []byte `json:"key_base64"`
	Value  []byte `json:"value_base64"`
	Absent bool   `json:"absent"`
	Delta  int64  `json:"delta"`
}

func startNode() *httptest.Server {
	n := &fakeNode{values: map[string][]byte{}}
	routes := http.NewServeMux()
	routes.HandleFunc("GET /v1/kv/{key}", n.get)
	routes.HandleFunc("POST /v1/txn", n.transact)

	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.mu.Lock()
		defer n.mu.Unlock()
		w.Header().Set("Holdfast-Node", "n1")
		routes.ServeHTTP(w, r)
	}))
}

func (n *fakeNode) get(w http.ResponseWriter, r *http.Request) {
	value, exists := n.values[r.PathValue("key")]
	if !exists {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusNotFound)
		value = []byte(`{"code":"key-not-found"}`)
	}
	w.Header().Set("ETag", `"1"`)
	_, _ = w.Write(value)
}

func (n *fakeNode) transact(w http.ResponseWriter, r *http.Request) {
	var txn struct{ Checks, Then []step }
	if err := json.NewDecoder(r.Body).Decode(&txn); err != nil {
		panic(err)
	}
	for i, check := range txn.Checks {
		value, exists := n.values[string(check.Key)]
		if exists == check.Absent || !bytes.Equal(value, check.Value) {
			_ = json.NewEncoder(w).Encode(map[string]int{"failed_check": i})
			return
		}
	}

	var results []map[string]string
	for _, op := range txn.Then {
		key := string(op.Key)
		switch op.Op {
		case "put":
			n.values[key] = op.Value
		case "delete":
			delete(n.values, key)
		case "increment":
			old, _ := strconv.ParseInt(string(n.values[key]), 10, 64) // a missing value counts as 0
			n.values[key] = strconv.AppendInt(nil, old+op.Delta, 10)
		}
		results = append(results, map[string]string{"value": string(n.values[key])})
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"succeeded": true, "results": results})
}
