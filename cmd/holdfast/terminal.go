package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/holdfast-io/holdfast/dataplane"
)

// terminal is what a command reads from and writes to.
type terminal struct {
	in       io.Reader
	out, err io.Writer
	args     []string // the command line

	ignoredFlags     []error  // flags without effect, which a server logs as warnings
	unknownVariables []string // likewise, the names of variables that no command reads

	// Only run sets these fields, which isolates in-process tests from the real user and machine.
	configDir          string // the directory with the user's clusters
	machineDir         string // the directory with the configuration of this machine's servers
	acceptsConnections func(ctx context.Context, address string) bool
}

// errInterrupted means that a signal arrived while the command was waiting for input.
var errInterrupted = errors.New("interrupted")

// readInterruptibly runs a blocking read, but returns errInterrupted as soon as ctx is done. A read from standard
// input cannot be cancelled, so its goroutine then remains blocked until the process exits.
func readInterruptibly[T any](ctx context.Context, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read()
		done <- result{value, err}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, errInterrupted
	}
}

// openInput opens a file for reading, or standard input if it is "" or "-".
func (t *terminal) openInput(file string) (io.ReadCloser, error) {
	if file == "" || file == "-" {
		return io.NopCloser(t.in), nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, usageError(err)
	}
	return f, nil
}

// readValue reads a value from standard input. It stops reading once the value exceeds the size limit.
func (t *terminal) readValue(ctx context.Context) ([]byte, error) {
	maxSize := dataplane.Limits{}.WithDefaults().MaxValueBytes
	// One extra byte tells a value that is too large from one that is exactly at the limit.
	value, err := readInterruptibly(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(t.in, maxSize+1)) })
	if err != nil {
		return nil, exitErrorf(exitNotApplied, "read standard input: %w; nothing was changed", err)
	}
	if int64(len(value)) > maxSize {
		return nil, usageErrorf("read standard input: the value is too large: want at most %d bytes; "+
			"nothing was changed", maxSize)
	}
	return value, nil
}

// confirm asks the user to type yes. It returns an error for any other answer.
func (t *terminal) confirm(ctx context.Context) error {
	fmt.Fprint(t.err, "Type yes to continue: ")
	line, err := readInterruptibly(ctx, func() (string, error) {
		line, _ := bufio.NewReader(t.in).ReadString('\n') // the end of the input means no
		return line, nil
	})
	if err != nil {
		return exitErrorf(exitNotApplied, "%w; nothing was changed", err)
	}

	if strings.TrimSpace(line) != "yes" {
		return exitErrorf(exitNotApplied, "nothing was changed, because the answer was not yes")
	}
	return nil
}

// outputFlags control how a command prints its result.
type outputFlags struct {
	JSON bool `name:"json" help:"Print JSON."`
}

// printResult prints result as JSON if --json is set, and text otherwise.
func (f outputFlags) printResult(t *terminal, result any, text string) error {
	if f.JSON {
		return printJSON(t.out, result)
	}
	_, err := fmt.Fprintln(t.out, text)
	return err
}

// printTable prints result as JSON if --json is set, and rows otherwise.
func (f outputFlags) printTable(t *terminal, result any, rows table) error {
	if f.JSON {
		return printJSON(t.out, result)
	}
	return rows.print(t.out)
}

// A table is a list of rows, the first of which usually contains the column titles.
type table [][]any

func (t *table) add(cells ...any) { *t = append(*t, cells) }

// print aligns the columns, quotes unsafe cells, and prints "-" for an empty cell.
func (t table) print(w io.Writer) error {
	const columnGap = 2
	aligned := tabwriter.NewWriter(w, 0, 0, columnGap, ' ', 0)
	for _, row := range t {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = cmp.Or(safeText(fmt.Sprint(cell)), "-")
		}
		fmt.Fprintln(aligned, strings.Join(cells, "\t"))
	}
	return aligned.Flush()
}

func printJSON(w io.Writer, value any) error { return encodeJSON(w, value, "  ") }

// printJSONLine prints a value on one line.
func printJSONLine(w io.Writer, value any) error { return encodeJSON(w, value, "") }

func encodeJSON(w io.Writer, value any, indent string) error {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetIndent("", indent)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return err
	}
	_, err := io.WriteString(w, safeJSON(text.String()))
	return err
}
