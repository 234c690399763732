package history

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Verdict is the result of Check.
type Verdict struct {
	Result    porcupine.CheckResult
	Key       string   // the first key that is not linearizable, or else the first undecided one
	Keys      int      // number of keys; all with the same hash tag count as one
	Undecided []string // keys or hash tags that were not decided within the timeout
	Faults    []string // descriptions of ETags that named two values
	Picture   string   // path of the picture of Key; empty: none
}

// Good reports whether every key is linearizable.
func (v *Verdict) Good() bool { return v.Result == porcupine.Ok && len(v.Faults) == 0 }

// Wrong reports whether the history shows a defect. Undecided keys are not a defect.
func (v *Verdict) Wrong() bool { return v.Result == porcupine.Illegal || len(v.Faults) > 0 }

// Print prints the verdict.
func (v *Verdict) Print(w io.Writer) {
	for _, f := range v.Faults {
		fmt.Fprintln(w, "WRONG:", f)
	}
	switch v.Result {
	case porcupine.Ok:
		fmt.Fprintln(w, "Verdict: every key is linearizable")
	case porcupine.Illegal:
		fmt.Fprintf(w, "Verdict: NOT LINEARIZABLE: %s; see %s\n", v.Key, v.Picture)
	default:
		fmt.Fprintf(w, "Verdict: not decided in time: %s\n", v.Key)
	}
}

// Check checks each key's operations with porcupine. Keys with the same hash tag are checked together:
// transactions and pages of lists show them as they were at one moment. timeout bounds the check of one
// key, or of the keys with one tag. If their operations are not linearizable, Check writes an HTML picture
// of them to the file picture, and checks no further keys.
func Check(operations []Operation, timeout time.Duration, picture string) Verdict {
	units := collect(operations)
	out := Verdict{Result: porcupine.Ok, Keys: len(units), Faults: reusedETags(operations)}
	for _, name := range slices.Sorted(maps.Keys(units)) {
		model := units[name].model()
		if porcupine.CheckOperationsTimeout(model, units[name].joinReads(), timeout) == porcupine.Ok {
			continue
		}
		result, info := porcupine.CheckOperationsVerbose(model, units[name].operations, timeout)
		switch result {
		case porcupine.Ok:
		case porcupine.Illegal:
			out.Result, out.Key = result, name
			if err := porcupine.VisualizePath(model, info, picture); err == nil {
				out.Picture = picture
			}
			return out
		default:
			if out.Undecided = append(out.Undecided, name); len(out.Undecided) == 1 {
				out.Result, out.Key = result, name
			}
		}
	}
	return out
}

// OfKey returns the operations on a key, or on the keys with a hash tag, ordered by the time of their
// calls. Of a list it returns the reads of these keys.
func OfKey(operations []Operation, key string) []Operation {
	var out []Operation
	for i := range operations {
		o := &operations[i]
		if o.Page == nil {
			if unitOf(o.Key) == unitOf(key) {
				out = append(out, *o)
			}
			continue
		}
		for _, p := range o.Parts() {
			if unitOf(p.Key) == unitOf(key) {
				out = append(out, p)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Operation) int { return cmp.Compare(a.Call, b.Call) })
	return out
}

// PrintKey prints the operations on a key, or on the keys with a hash tag, one on each line.
func PrintKey(w io.Writer, operations []Operation, key string) {
	for _, o := range OfKey(operations, key) {
		name := ""
		if o.Key != key {
			name = o.Key + ": "
		}
		fmt.Fprintf(w, "%9.3f to %9.3f s  client %-3d %-4s %s%s", o.Call.Seconds(), o.Return.Seconds(), o.Client, o.Node, name, &o)
		if o.Detail != "" {
			fmt.Fprintf(w, "  [%.120s]", o.Detail)
		}
		fmt.Fprintln(w)
	}
}

// reusedETags describes ETags that named two different values of a key.
func reusedETags(operations []Operation) []string {
	type named struct{ key, etag string }
	values := map[named]string{}
	var out []string
	for i := range operations {
		for _, o := range operations[i].Parts() {
			value := o.Read
			if o.WritesValue() {
				value = o.Value
			}
			if o.ETag == "" || o.Outcome != Applied || o.Blind || o.Kind == Delete || o.Kind == Touch || o.Kind == Get && !o.Found {
				continue
			}
			before, ok := values[named{o.Key, o.ETag}]
			if ok && before != value {
				out = append(out, fmt.Sprintf("ETag %s of %s stands for two values: %q and %q", o.ETag, o.Key, before, value))
			}
			values[named{o.Key, o.ETag}] = value
		}
	}
	return out
}
