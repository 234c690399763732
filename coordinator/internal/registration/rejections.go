package registration

import (
	"fmt"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// rejections caches the reply to the last registration of each store that must wait for an operator. Such a node
// retries every second, with up to 1.2 MB. As long as nothing changes, the cache keeps these retries out of Raft's log.
type rejections struct {
	mu   sync.Mutex
	last map[partition.StoreID]rejectedRegistration
}

type rejectedRegistration struct {
	situation uint64 // the result of situationOf
	reply     protocol.Reply
}

// maxRejections limits the remembered registrations. Beyond it, all are forgotten.
const maxRejections = 4096

// get returns the cached reply for a store, provided that it was given in the same situation.
func (r *rejections) get(store partition.StoreID, situation uint64) (protocol.Reply, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, known := r.last[store]
	return last.reply, known && last.situation == situation
}

func (r *rejections) set(store partition.StoreID, situation uint64, reply protocol.Reply) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.last == nil || len(r.last) >= maxRejections {
		r.last = map[partition.StoreID]rejectedRegistration{}
	}
	r.last[store] = rejectedRegistration{situation: situation, reply: reply}
}

// situationOf returns a hash of a registration and of everything that its rejection depends on.
func (r *Registrar) situationOf(command state.RegisterNode) uint64 {
	raw, _ := state.Encode(command) // Commit will report any error
	h := xxhash.New()
	_, _ = h.Write(raw)
	fmt.Fprint(h, r.State.Map().Stamp(), r.State.FrozenMap().Since, r.State.Unsettled())
	return h.Sum64()
}
