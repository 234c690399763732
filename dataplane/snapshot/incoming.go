package snapshot

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
)

// incoming is the receiver's side of one snapshot.
type incoming struct {
	meta    replica.SnapshotMeta
	session *peer.Session // the connection that the transfer uses; guarded by Receiver.mu
	bytes   atomic.Int64  // of the received chunks
	parts   chan incomingPart

	// Only the transfer's goroutine uses the fields below.
	received uint64            // parts that were handled without an error
	files    *storage.Receiver // nil before the first part, and after the last
}

// incomingPart is a part with the function that answers it.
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

// isLaterThan reports whether this transfer was requested after another one: in a later epoch, or
// later by the same incarnation.
func (in *incoming) isLaterThan(from, other replica.Peer, meta *replica.SnapshotMeta) bool {
	return in.meta.Epoch > meta.Epoch || from == other && in.meta.ID > meta.ID
}

// receive handles the parts of a transfer until it ends. It answers each part when the part is
// written.
func (r *Receiver) receive(in *incoming) error {
	defer func() {
		if in.files != nil {
			in.files.Abort()
		}
	}()
	idle := time.NewTimer(r.idleTimeout)
	defer idle.Stop()
	for {
		select {
		case <-idle.C:
			return errIdle
		case p, open := <-in.parts:
			if !open {
				return errEnded
			}
			err := r.handlePart(in, p)
			if err == nil && p.kind != partResume {
				in.received++
			}
			in.answer(p, err)
			if err != nil || p.kind == partEnd {
				return err
			}
		}
		idle.Reset(r.idleTimeout)
	}
}

func (r *Receiver) handlePart(in *incoming, p incomingPart) (err error) {
	switch {
	case p.kind == partBegin && in.files == nil:
		if !r.Learners.WantsSnapshot(in.meta) {
			return errUnwanted
		}
		if r.Destination.DiskFull() {
			return errDiskFull
		}
		if in.files, err = r.Destination.Receive(in.meta.Partition, in.meta.Lineage, in.meta.Applied); err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		return nil
	case in.files == nil || p.kind == partBegin:
		return fmt.Errorf("%w: part of kind %d is out of order", errMalformed, p.kind)
	case p.kind == partChunk:
		return r.write(in, p.body)
	case p.kind == partResume:
		if !r.Learners.WantsSnapshot(in.meta) {
			return errUnwanted
		}
		return nil
	case p.kind == partAbort:
		return errAborted
	}
	return r.install(in)
}

func (r *Receiver) write(in *incoming, body []byte) error {
	chunk, err := r.Compressor.decompress(body)
	if err != nil {
		return err
	}
	if err := in.files.Write(chunk); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	in.bytes.Add(int64(len(chunk)))
	return nil
}

// install replaces the learner's files with the received ones.
func (r *Receiver) install(in *incoming) error {
	if !r.Learners.StartSnapshotInstall(in.meta) {
		return errUnwanted
	}
	state, err := in.files.Commit()
	in.files = nil
	if err != nil {
		r.Learners.AbortSnapshotInstall(in.meta)
		return fmt.Errorf("commit: %w", err)
	}
	r.Learners.FinishSnapshotInstall(in.meta, state)
	return nil
}

// answer answers a part with its result.
func (in *incoming) answer(p incomingPart, err error) {
	if p.kind == partResume && err == nil {
		p.reply(encodeResumeAnswer(in.received))
		return
	}
	p.reply(encodeAnswer(err))
}

// answerLate answers the parts that came after the transfer had ended with err. A partResume may
// come after the last part, if the answer to that part was lost.
func (in *incoming) answerLate(err error) {
	for p := range in.parts {
		if err == nil && p.kind != partResume {
			p.reply(encodeAnswer(errUnknown))
			continue
		}
		in.answer(p, err)
	}
}
