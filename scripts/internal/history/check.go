package history

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Verdict is the result of Check.
type Verdict struct {
	Result        porcupine.CheckResult
	Key           string   // the first key that is not linearizable, or else the first undecided one
	Violations    []string // descriptions of ETags that named two values
	Visualization string   // path of the visualization of Key; empty: none
}

// Good reports whether every key is linearizable.
func (v *Verdict) Good() bool { return v.Result == porcupine.Ok && len(v.Violations) == 0 }

// Wrong reports whether the history shows a bug. Keys that were not decided in time are not a bug.
func (v *Verdict) Wrong() bool { return v.Result == porcupine.Illegal || len(v.Violations) > 0 }

// Print prints the verdict.
func (v *Verdict) Print(w io.Writer) {
	for _, f := range v.Violations {
		fmt.Fprintln(w, "WRONG:", f)
	}
	switch v.Result {
	case porcupine.Ok:
		fmt.Fprintln(w, "Every key is linearizable")
	case porcupine.Illegal:
		fmt.Fprintf(w, "NOT LINEARIZABLE: %s; see %s\n", v.Key, v.Visualization)
	default:
		fmt.Fprintf(w, "Linearizability was not decided in time: %s\n", v.Key)
	}
}

// Check checks each key's operations with porcupine. The keys of a unit are checked together, because
// transactions, pipelines and pages of lists relate them to each other: see UnitOf. timeout bounds the check of one
// unit. If its operations are not linearizable, Check writes an HTML visualization of them to the file
// visualization, and checks no further keys.
func Check(operations []Operation, timeout time.Duration, visualization string) Verdict {
	units := collect(operations)
	out := Verdict{Result: porcupine.Ok, Violations: reusedETags(operations)}

	for _, name := range slices.Sorted(maps.Keys(units)) {
		// The likely order is much faster to check, but only a failure in the promised order proves a bug.
		model := units[name].model()
		if porcupine.CheckOperationsTimeout(model, units[name].steps(likelyOrder), timeout) == porcupine.Ok {
			continue
		}

		result, info := porcupine.CheckOperationsVerbose(model, units[name].steps(promisedOrder), timeout)
		switch result {
		case porcupine.Ok:
		case porcupine.Illegal:
			out.Result = result
			out.Key = name
			if err := porcupine.VisualizePath(model, info, visualization); err == nil {
				out.Visualization = visualization
			}
			return out
		default:
			if out.Result == porcupine.Ok {
				out.Result = result
				out.Key = name
			}
		}
	}
	return out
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
			hasETag := o.ETag != "" && o.Outcome == Applied
			omitsValue := o.Blind || o.Kind == Delete || o.Kind == Touch
			foundNothing := o.Kind == Get && !o.Found
			if !hasETag || omitsValue || foundNothing {
				continue
			}

			before, ok := values[named{o.Key, o.ETag}]
			if ok && before != value {
				out = append(out,
					fmt.Sprintf("ETag %s of %s stands for two values: %q and %q", o.ETag, o.Key, before, value))
			}
			values[named{o.Key, o.ETag}] = value
		}
	}
	return out
}
