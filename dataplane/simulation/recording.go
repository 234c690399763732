package simulation

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Recording contains what the processes of a schedule wrote. Each release archives a few, which later builds must read.
type Recording struct {
	Commands []RecordedCommand // the coordinators' committed log, without barriers
	Logs     [][]*entry.Entry  // the committed log of each partition
	// Messages holds the first few encodings of each kind. The key begins with "message", "operation", "response" or
	// "protocol".
	Messages map[string][][]byte
}

// RecordedCommand is an entry of the coordinators' log.
type RecordedCommand struct {
	Term, Index uint64
	Time        access.Time
	Entry       []byte
}

// recordedPerKind limits the messages of one kind in a Recording.
const recordedPerKind = 5

// recordMessage keeps an encoded message, if the schedule is recorded. It returns the message.
func recordMessage[K any](c *codec, family string, kind K, body []byte) []byte {
	if r := c.recording; r != nil {
		if key := fmt.Sprint(family, " ", kind); len(r.Messages[key]) < recordedPerKind {
			r.Messages[key] = append(r.Messages[key], body)
		}
	}
	return body
}

// finishRecording adds the logs. It returns nil if the schedule is not recorded, or has used another cluster version
// than the latest.
func (w *world) finishRecording() *Recording {
	r := w.codec.recording
	if r == nil || w.profile.olderRelease != 0 || w.commandChecker.highestClusterVersion != partition.LatestClusterVersion {
		return nil
	}

	for i, e := range w.raft.log {
		if e.command != nil {
			r.Commands = append(r.Commands, RecordedCommand{
				Term:  e.term,
				Index: uint64(i + 1),
				Time:  e.time,
				Entry: e.command,
			})
		}
	}
	for _, t := range w.truth {
		r.Logs = append(r.Logs, t.log)
	}
	return r
}
