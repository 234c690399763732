package raftgroup

import (
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// maxRejections limits the rejected processes that wait for TakeRejections.
const maxRejections = 32

// maxReasonLength limits the reason of a rejection, in characters.
const maxReasonLength = 1000

// rejections are the reasons for which processes were rejected, by name.
type rejections struct {
	mu     sync.Mutex
	byName map[string]string
}

// NoteRejection remembers that a node or a coordinator was rejected because of its settings, cluster or address.
func (d *Discovery) NoteRejection(name, reason string) {
	r := &d.rejections
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.byName == nil {
		r.byName = map[string]string{}
	}
	if len(r.byName) < maxRejections && partition.NodeID(name).IsValid() {
		r.byName[name] = fmt.Sprintf("%.*s", maxReasonLength, reason)
	}
}

// TakeRejections returns the reasons for the rejections since the last call, by name.
func (d *Discovery) TakeRejections() map[string]string {
	r := &d.rejections
	r.mu.Lock()
	defer r.mu.Unlock()

	taken := r.byName
	r.byName = nil
	return taken
}
