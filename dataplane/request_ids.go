package dataplane

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// requestIDs numbers the requests that this incarnation of the node receives, and tracks the lowest number that is
// still open, below which replicas may forget their results (Q3; RIFL, Lee et al., 2015). A slow request costs one
// byte for each request that overtakes it. requestIDs is safe for concurrent use.
type requestIDs struct {
	origin      partition.StoreID
	incarnation partition.Incarnation

	mu     sync.Mutex
	newest uint64 // the last number that open returned
	isOpen []bool // one element for each number from the lowest open one to the newest
}

func newRequestIDs(origin partition.StoreID, incarnation partition.Incarnation) *requestIDs {
	return &requestIDs{origin: origin, incarnation: incarnation}
}

// open returns the ID of a new request, and the lowest open number.
func (r *requestIDs) open() (id entry.RequestID, lowestOpen uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest++
	r.isOpen = append(r.isOpen, true)

	id = entry.RequestID{
		Origin:        r.origin,
		Incarnation:   r.incarnation.Number,
		IncarnationID: r.incarnation.ID,
		Counter:       r.newest,
	}
	return id, r.lowest()
}

// lowest returns the lowest open number. The caller holds mu.
func (r *requestIDs) lowest() uint64 { return r.newest + 1 - uint64(len(r.isOpen)) }

// close closes the request with that number. It must be called once, after the last attempt.
// Replicas reject an attempt that arrives later.
func (r *requestIDs) close(number uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isOpen[number-r.lowest()] = false
	if first := slices.Index(r.isOpen, true); first >= 0 {
		r.isOpen = r.isOpen[first:]
	} else {
		r.isOpen = r.isOpen[:0]
	}
}
