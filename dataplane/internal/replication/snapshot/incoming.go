package snapshot

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
)

// incoming is the receiver's side of one snapshot.
type incoming struct {
	meta     replica.SnapshotMeta
	session  *peer.Session // the transfer uses this connection; Receiver.mu guards the field
	bytes    atomic.Int64  // the size of the received chunks
	parts    chan incomingPart
	hasSpace bool // reserveSpace has accepted the transfer; Receiver.mu guards the field

	// Only the transfer's goroutine uses the fields below.
	received uint64             // parts that were handled without an error
	files    *storage.Installer // nil before the first part, and after the last
}

// incomingPart is one request of a transfer, with the function that replies to it.
type incomingPart struct {
	kind  partKind
	body  []byte
	reply func([]byte)
}

func newIncoming(meta replica.SnapshotMeta, from *peer.Session, first incomingPart) *incoming {
	in := &incoming{meta: meta, session: from, parts: make(chan incomingPart, maxWaitingParts)}
	in.parts <- first
	return in
}

// hasOpenFiles reports whether the snapshot's files have been created, and not yet committed.
func (in *incoming) hasOpenFiles() bool { return in.files != nil }

// acknowledge replies to a part that has succeeded.
func (in *incoming) acknowledge(p incomingPart) {
	if p.kind == partResume {
		p.reply(encodeResumeReply(in.received))
		return
	}
	p.reply([]byte{replyOK})
}

// replyToLateParts replies to the parts that came after the transfer had ended with err. A partResume may
// come after the last part, if the reply to that part was lost.
func (in *incoming) replyToLateParts(err error) {
	for p := range in.parts {
		switch {
		case err != nil:
			p.reply(encodeReply(err))
		case p.kind == partResume:
			in.acknowledge(p)
		default:
			p.reply(encodeReply(errNoTransfer))
		}
	}
}

// awaitPart waits for the next part, unless the timeout fires or the transfer is ended first.
func (in *incoming) awaitPart(timeout <-chan time.Time) (incomingPart, error) {
	select {
	case <-timeout:
		return incomingPart{}, errIdle
	case p, open := <-in.parts:
		if !open {
			return incomingPart{}, errEnded
		}
		return p, nil
	}
}
