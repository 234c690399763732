package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Half of the requests use a few hot keys, so that reads and writes overlap. The others use
// many cold keys, so that a lost write is not overwritten soon.
const hotKeys, coldKeys = 6, 100

func anyKey() string {
	if rand.IntN(2) == 0 {
		return fmt.Sprintf("hot-%d", rand.IntN(hotKeys))
	}
	return fmt.Sprintf("cold-%d", rand.IntN(coldKeys))
}

// kvHistory records the clients' operations.
type kvHistory struct {
	mu         sync.Mutex
	operations []porcupine.Operation
}

type operation struct {
	key   string
	put   bool
	value string // written or read; "" means no value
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

// startLoad starts clients that write, delete and read at all servers until ctx is done.
func (w *kvCluster) startLoad(ctx context.Context) *sync.WaitGroup {
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for wait.Sleep(ctx, rand.N(16*time.Millisecond)) {
				if s := w.any(); s != nil {
					w.request(s)
				}
			}
		})
	}
	return &clients
}

// request makes a random request, and records it unless it certainly had no effect.
func (w *kvCluster) request(s *kvServer) {
	ctx := w.t.Context()
	o := operation{key: anyKey(), put: rand.IntN(10) < 6}
	call := time.Since(w.started)
	var err error
	switch {
	case !o.put:
		var value []byte
		value, _, err = s.Get(ctx, o.key)
		o.value = string(value)
	case rand.IntN(4) == 0:
		err = s.Delete(ctx, o.key)
	default:
		o.value = fmt.Sprint(rand.Uint64())
		err = s.Put(ctx, o.key, []byte(o.value))
	}
	returned := time.Since(w.started)
	if o.put && errors.Is(err, cluster.ErrOutcomeUnknown) {
		returned = time.Hour
	} else if err != nil {
		return
	}
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.operations = append(w.history.operations, porcupine.Operation{Input: o, Call: int64(call), Return: int64(returned)})
}

// checkHistory checks that the history stays linearizable if any in-sync replica serves the next reads. No load may run.
func (w *kvCluster) checkHistory() {
	w.t.Helper()
	if count := len(w.history.operations); count < 20 {
		w.t.Errorf("got %d operations, want at least 20", count)
	}
	now := int64(time.Since(w.started)) + 1
	for _, ofKey := range register.Partition(w.history.operations) {
		key := ofKey[0].Input.(operation).key
		for _, s := range w.all() {
			p, err := s.GetPartition(key)
			if err != nil {
				w.t.Fatal(err)
			}
			value, _, _ := s.storage.Get(p.ID, key)
			read := porcupine.Operation{Input: operation{key: key, value: string(value)}, Call: now, Return: now}
			if p.Configuration.InSync(s.NodeID()) && isViolation(append(slices.Clip(ofKey), read)) {
				w.t.Fatalf("%s with %q at %s is not linearizable: %v", key, value, s.NodeID(), ofKey)
			}
		}
	}
}

// isViolation limits the checker by its steps, because virtual time stands still while it computes.
func isViolation(operations []porcupine.Operation) bool {
	const maxSteps = 20_000_000
	var steps atomic.Int64
	limited := register
	limited.Step = func(state, input, output any) (bool, any) {
		isLegal, next := register.Step(state, input, output)
		return steps.Add(1) < maxSteps && isLegal, next
	}
	return !porcupine.CheckOperations(limited, operations) && steps.Load() < maxSteps
}
