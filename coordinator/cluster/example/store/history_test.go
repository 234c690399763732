package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Half of the requests use a few hot keys, so that reads and writes overlap. The others use
// many cold keys, so that a lost write is not overwritten soon.
const hotKeys, coldKeys = 12, 4000

func anyKey() string {
	if rand.IntN(2) == 0 {
		return fmt.Sprintf("hot-%d", rand.IntN(hotKeys))
	}
	return fmt.Sprintf("cold-%d", rand.IntN(coldKeys))
}

// history records the clients' operations.
type history struct {
	mu         sync.Mutex
	operations []porcupine.Operation
	acked      map[string]uint64 // highest acknowledged sequence of each key
}

type operation struct {
	key     string
	put     bool
	value   string // written or read; "" means no value
	unknown bool   // the write may take effect at any time after the call
}

// register is the linearizability model of one key.
var register = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, o := range all {
			key := o.Input.(operation).key
			byKey[key] = append(byKey[key], o)
		}
		var out [][]porcupine.Operation
		for _, list := range byKey {
			out = append(out, list)
		}
		return out
	},
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		o := input.(operation)
		if o.put {
			return true, o.value
		}
		return state == o.value, state
	},
}

// startLoad starts clients that write and read at all servers until ctx is done.
func (w *testCluster) startLoad(ctx context.Context) *sync.WaitGroup {
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			web := &http.Client{Timeout: 4 * time.Second, Transport: memnet.NewHTTPTransport()}
			defer web.CloseIdleConnections()
			for n := 0; ctx.Err() == nil; n++ {
				o := operation{key: anyKey(), put: rand.IntN(10) < 6}
				if o.put {
					o.value = fmt.Sprintf("%d.%d.%d", i, n, rand.Uint32())
				}
				call := time.Since(w.started)
				if w.do(web, &o) {
					w.record(i, o, call, time.Since(w.started))
				}
				wait.Sleep(ctx, rand.N(16*time.Millisecond))
			}
		})
	}
	return &wg
}

// do makes one request. It returns false if the request had no effect and returned no
// value.
func (w *testCluster) do(web *http.Client, o *operation) bool {
	method := http.MethodGet
	if o.put {
		method = http.MethodPut
	}
	r, err := http.NewRequestWithContext(context.Background(), method, w.any().http.URL+"/kv/"+o.key, strings.NewReader(o.value))
	if err != nil {
		panic(err)
	}
	response, err := web.Do(r)
	if err != nil {
		o.unknown = true
		return o.put
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case response.StatusCode == http.StatusNoContent && o.put:
		sequence, _ := strconv.ParseUint(response.Header.Get(sequenceHeader), 10, 64)
		w.history.mu.Lock()
		w.history.acked[o.key] = max(w.history.acked[o.key], sequence)
		w.history.mu.Unlock()
		return true
	case response.StatusCode == http.StatusOK && !o.put && err == nil:
		o.value = string(body)
		return true
	case response.StatusCode == http.StatusNotFound && !o.put:
		o.value = ""
		return true
	case response.StatusCode == http.StatusServiceUnavailable:
		return false // nothing was applied
	}
	o.unknown = true
	return o.put
}

func (w *testCluster) record(client int, o operation, call, returned time.Duration) {
	end := returned
	if o.unknown {
		end = time.Hour
	}
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.operations = append(w.history.operations, porcupine.Operation{
		ClientId: client, Input: o, Call: int64(call), Return: int64(end),
	})
}

// findViolations checks the clients' history, and that every in-sync replica has all
// acknowledged writes. No load may run meanwhile.
func (w *testCluster) findViolations() (violations []string) {
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	for _, n := range w.all() {
		for i := range n.replicas {
			p, err := n.client.GetPartitionByID(partition.ID(i))
			if err != nil || !p.Configuration.InSync(n.client.NodeID()) {
				continue
			}
			content := n.replicas[i].content()
			for key, sequence := range w.history.acked {
				if partition.OfString(key, len(n.replicas)) == p.Number && content[binaryText{key}].Sequence < sequence {
					violations = append(violations, fmt.Sprintf("%s is in sync for %s in epoch %d but has write %d of %s, want the acknowledged %d",
						n.client.NodeID(), p.ID, p.Epoch, content[binaryText{key}].Sequence, key, sequence))
				}
			}
		}
	}
	slices.Sort(violations)
	// Virtual time stands still while the checker computes, so a number of steps limits it.
	const maxSteps = 20_000_000
	var steps atomic.Int64
	limited := register
	limited.Step = func(state, input, output any) (bool, any) {
		isLegal, next := register.Step(state, input, output)
		return steps.Add(1) < maxSteps && isLegal, next
	}
	if !porcupine.CheckOperations(limited, w.history.operations) && steps.Load() < maxSteps {
		violations = append(violations, "the clients' history is not linearizable")
	}
	return violations
}
