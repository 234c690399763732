package wire

import (
	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/watch"
)

// pollRequest is the first byte of a request for the changes of partitions: see listRequest.
const pollRequest = 0x81

// IsPoll reports whether a request is one for the changes of partitions.
func IsPoll(b []byte) bool { return len(b) > 0 && b[0] == pollRequest }

// AppendPoll appends the encoding of a poll.
func AppendPoll(dst []byte, p *watch.Poll) []byte {
	w := codec.Walker{Out: dst}
	walkPoll(&w, p)
	return w.Out
}

// DecodePoll decodes a poll that takes all of b.
func DecodePoll(b []byte) (*watch.Poll, error) {
	var w codec.Walker
	w.Decode("poll", ErrMalformed, b)
	p := new(watch.Poll)
	walkPoll(&w, p)
	return p, w.End()
}

func walkPoll(w *codec.Walker, p *watch.Poll) {
	walkRequestKind(w, pollRequest)
	codec.Duration(w, &p.Wait, "wait")
	for f := range codec.List(w, &p.Partitions, "partitions") {
		codec.Uint(w, &f.Partition, "partition")
		if codec.Bool(w, &f.IsKnown, "is known") {
			codec.Fixed32(w, &f.At.Lineage, "lineage")
			codec.Uint(w, &f.At.Sequence, "sequence")
		}
	}
}

// AppendPollResult appends the encoding of a poll's result.
func AppendPollResult(dst []byte, r *watch.PollResult) []byte {
	w := codec.Walker{Out: dst}
	walkPollResult(&w, r)
	return w.Out
}

// DecodePollResult decodes a poll's result that takes all of b. It shares no memory with b.
func DecodePollResult(b []byte) (*watch.PollResult, error) {
	var w codec.Walker
	w.Decode("poll result", ErrMalformed, b)
	r := new(watch.PollResult)
	walkPollResult(&w, r)
	return r, w.End()
}

func walkPollResult(w *codec.Walker, r *watch.PollResult) {
	walkPartitions(w, &r.Others)
	for b := range codec.List(w, &r.Batches, "batches") {
		codec.Uint(w, &b.Partition, "partition")
		codec.Fixed32(w, &b.Lineage, "lineage")
		codec.Uint(w, &b.Last, "last")
		codec.Bool(w, &b.IsMissing, "is missing")
		codec.Bool(w, &b.IsServing, "is serving")
		if w.IsDecoding {
			b.Entries = decodeEntries(&w.Reader, 0)
		} else {
			w.Out = appendEntries(w.Out, nil, b.Entries)
		}
	}
}
