// Command testreport reads the output of go test -json. It prints a line as soon as a package passes, whereas go test
// holds that line back until all earlier packages have finished. It prints the output of a test as soon as that
// test fails, and that of unfinished tests when their package fails. scripts/check/test.sh uses it.
//
// If SKIPPED names a file, the skipped tests are appended to it, except for those that run only at night.
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

const nightlyReason = "it needs HOLDFAST_NIGHTLY=1"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

func run() error {
	path := cmp.Or(os.Getenv("SKIPPED"), os.DevNull)
	skipped, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(report(os.Stdin, os.Stdout, skipped), skipped.Close())
}

// An event is a line of go test -json. Test is empty if the event concerns the whole package.
type event struct{ Action, Package, Test, Output string }

func report(events io.Reader, out, skipped io.Writer) error {
	r := reporter{out: out, skipped: skipped, pending: map[string][]event{}}
	lines := bufio.NewScanner(events)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		r.handle(e)
	}

	// If go test was interrupted, some packages have not finished.
	for name := range r.pending {
		r.printPending(name)
	}
	return lines.Err()
}

type reporter struct {
	out, skipped io.Writer
	pending      map[string][]event // by package, the output that a failure would print
}

func (r *reporter) handle(e event) {
	isPackage := e.Test == ""
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "output":
		if isPackage && strings.HasPrefix(e.Output, "ok ") {
			fmt.Fprint(r.out, e.Output)
		}
		if !strings.HasPrefix(e.Output, "=== ") {
			r.pending[e.Package] = append(r.pending[e.Package], e)
		}
	case "fail":
		if isPackage {
			r.printPending(e.Package)
		} else {
			fmt.Fprintf(r.out, "FAIL in %s:\n%s", e.Package, r.discard(e))
		}
	case "skip":
		if reason := r.discard(e); !isPackage && !strings.Contains(reason, nightlyReason) {
			reason, _, _ = strings.Cut(reason, "--- SKIP")
			fmt.Fprintf(r.skipped, "%s (%s)\n", e.Test, strings.Join(strings.Fields(reason), " "))
		}
	case "pass":
		r.discard(e)
	}
}

// discard removes the pending output of a test or a package that has finished, and returns it.
func (r *reporter) discard(finished event) string {
	var output strings.Builder
	r.pending[finished.Package] = slices.DeleteFunc(r.pending[finished.Package], func(e event) bool {
		matches := finished.Test == "" || e.Test == finished.Test
		if matches {
			output.WriteString(e.Output)
		}
		return matches
	})
	return output.String()
}

func (r *reporter) printPending(name string) {
	for _, e := range r.pending[name] {
		fmt.Fprint(r.out, e.Output)
	}
	delete(r.pending, name)
}
