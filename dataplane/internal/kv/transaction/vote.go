package transaction

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Vote is the result of evaluating one or more parts of a transaction. Because a partition cannot know whether the
// checks of the others hold, it evaluates both branches. All indexes refer to the whole transaction.
type Vote struct {
	FailedCheck int    // the first check that did not hold, or NoFailedCheck
	Current     Effect // with ReturnCurrent, a read of that check's key
	Then, Else  []Effect
}

// Effect is what an operation does if its branch runs.
type Effect struct {
	OperationResult
	Index     int
	Writes    bool
	Rejection Rejection // a partition evaluates no operation of the branch after a rejected one
	Size      int       // the bytes of the value that the operation returns or writes
	IsOmitted bool      // the operation returns a value, but the vote leaves it out
}

// NewVote returns an empty vote.
func NewVote() *Vote { return &Vote{FailedCheck: NoFailedCheck} }

// Merge combines several votes into a new one, without modifying them. It skips nil votes.
func Merge(votes ...*Vote) *Vote {
	all := NewVote()
	for _, v := range votes {
		if v == nil {
			continue
		}
		if v.failsBefore(all) {
			all.FailedCheck = v.FailedCheck
			all.Current = v.Current
		}
		all.Then = append(all.Then, v.Then...)
		all.Else = append(all.Else, v.Else...)
	}

	byIndex := func(a, b Effect) int { return a.Index - b.Index }
	slices.SortFunc(all.Then, byIndex)
	slices.SortFunc(all.Else, byIndex)
	return all
}

// failsBefore reports whether a check of v has failed, and precedes every failed check of other.
func (v *Vote) failsBefore(other *Vote) bool {
	if v.FailedCheck == NoFailedCheck {
		return false
	}
	return other.FailedCheck == NoFailedCheck || v.FailedCheck < other.FailedCheck
}

// OmitValues removes the values of every branch in which they total more than maxSize bytes. Zero means no limit.
func (v *Vote) OmitValues(maxSize int) {
	if maxSize == 0 {
		return
	}

	if v.Current.Size > maxSize {
		v.Current.omit()
	}
	for _, branch := range [2][]Effect{v.Then, v.Else} {
		if sizeOf(branch) <= maxSize {
			continue
		}
		for i := range branch {
			branch[i].omit()
		}
	}
}

// omit removes the effect's value, if it has one, but keeps its Size.
func (e *Effect) omit() {
	if e.Value != nil {
		e.Value = nil
		e.IsOmitted = true
	}
}

// ValueBytes returns about how many bytes the values take in the vote's encoding, even before their data is filled in.
func (v *Vote) ValueBytes() (size int) {
	const overhead = 64 // a generous estimate for the other fields of an effect and its value
	for _, effects := range [...][]Effect{{v.Current}, v.Then, v.Else} {
		for i := range effects {
			if e := &effects[i]; e.Value != nil {
				size += overhead + len(e.Value.Format) + e.Size
			}
		}
	}
	return size
}

// sizeOf returns the size of the values that a branch returns or writes, including omitted ones.
func sizeOf(branch []Effect) (size int) {
	for i := range branch {
		size += branch[i].Size
	}
	return size
}

// chosen returns the branch that runs.
func (v *Vote) chosen() []Effect {
	if v.FailedCheck == NoFailedCheck {
		return v.Then
	}
	return v.Else
}

// Result returns the result of a transaction from the merged votes of all its partitions, and whether the
// transaction writes.
func (v *Vote) Result() (r *Result, writes bool) {
	r = &Result{FailedCheck: v.FailedCheck, Current: v.Current.Value}
	size := v.Current.Size
	for _, e := range v.chosen() {
		size += e.Size
		if e.Rejection == NotRejected && size > MaxBytes {
			e.Rejection = TooLarge
		}
		if e.Rejection != NotRejected {
			return &Result{FailedCheck: v.FailedCheck, Rejection: e.Rejection, Rejected: e.Index}, false
		}

		r.Operations = append(r.Operations, e.OperationResult)
		writes = e.Writes // the operations of a branch either all read or all write
	}
	return r, writes
}

// OmittedSize returns the total size of the result's values if any of them was omitted, and zero otherwise.
func (v *Vote) OmittedSize() int {
	isOmitted := func(e Effect) bool { return e.IsOmitted }
	if !v.Current.IsOmitted && !slices.ContainsFunc(v.chosen(), isOmitted) {
		return 0
	}
	return v.ResultSize(v.FailedCheck)
}

// ResultSize returns the size of the values that the vote contributes to the result. failedCheck is the first failed
// check of the whole transaction.
func (v *Vote) ResultSize(failedCheck int) int {
	switch failedCheck {
	case NoFailedCheck:
		return sizeOf(v.Then)
	case v.FailedCheck:
		return v.Current.Size + sizeOf(v.Else)
	default: // the check failed in another partition, whose vote supplies Current
		return sizeOf(v.Else)
	}
}

// Branch returns the branch that has run.
func (r *Result) Branch() entry.Branch {
	if r.FailedCheck == NoFailedCheck {
		return entry.Then
	}
	return entry.Else
}

// Encode returns the encoding of a vote.
func (v *Vote) Encode() []byte {
	w := codec.Walker{Out: make([]byte, 0, headerOverhead+v.ValueBytes())}
	v.walk(&w)
	return w.Out
}

// DecodeVote decodes a vote that takes all of b. Its values share memory with b. Errors wrap ErrMalformed.
func DecodeVote(b []byte) (*Vote, error) {
	var w codec.Walker
	w.Decode("vote", ErrMalformed, b)
	v := new(Vote)
	v.walk(&w)
	return v, w.End()
}

// walk encodes or decodes the vote, depending on the direction of w.
func (v *Vote) walk(w *codec.Walker) {
	codec.Int(w, &v.FailedCheck, "failed check")
	w.Check(v.FailedCheck >= NoFailedCheck, "failed check")
	v.Current.walk(w)
	for e := range codec.List(w, &v.Then, "effects") {
		e.walk(w)
	}
	for e := range codec.List(w, &v.Else, "effects") {
		e.walk(w)
	}
}

func (e *Effect) walk(w *codec.Walker) {
	codec.Size(w, &e.Index, "index")
	codec.Bool(w, &e.Writes, "writes")
	codec.Uint(w, &e.Rejection, "rejection")
	w.Check(e.Rejection <= lastRejection, "rejection")
	codec.Size(w, &e.Size, "size")
	codec.Bool(w, &e.IsOmitted, "omitted")
	e.OperationResult.walk(w)
}
