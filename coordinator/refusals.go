package coordinator

import (
	"fmt"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// refusals remembers the last registration of each store that must wait for an operator. The node repeats it
// each second, with up to 1.2 MB. While nothing has changed, it is answered from here, without an entry in
// Raft's log.
type refusals struct {
	mu   sync.Mutex
	last map[partition.StoreID]refusedRegistration
}

type refusedRegistration struct {
	situation uint64
	reply     protocol.Reply
}

// maxRefusals limits the remembered registrations. Beyond it, all are forgotten.
const maxRefusals = 4096

// situationOf returns a hash of a registration, and of all that its refusal depends on.
func (c *Coordinator) situationOf(command state.RegisterNode) uint64 {
	raw, _ := state.Encode(command) // commit returns the error
	h := xxhash.New()
	_, _ = h.Write(raw)
	fmt.Fprint(h, c.fsm.Map().Stamp(), c.fsm.FrozenMap().Since, c.fsm.Unsettled())
	return h.Sum64()
}

func (r *refusals) get(store partition.StoreID, situation uint64) (protocol.Reply, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, known := r.last[store]
	return last.reply, known && last.situation == situation
}

func (r *refusals) set(store partition.StoreID, situation uint64, reply protocol.Reply) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(r.last) >= maxRefusals {
		r.last = map[partition.StoreID]refusedRegistration{}
	}
	r.last[store] = refusedRegistration{situation, reply}
}
