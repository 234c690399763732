package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// outputFlags say how a command prints its result.
type outputFlags struct {
	JSON bool `name:"json" help:"Print JSON."`
}

// printResult prints a result: as JSON, or as a line of text.
func (f outputFlags) printResult(t *terminal, result any, text string) error {
	if f.JSON {
		return printJSON(t.out, result)
	}
	_, err := fmt.Fprintln(t.out, text)
	return err
}

// printTable prints a result: as JSON, or as a table.
func (f outputFlags) printTable(t *terminal, result any, rows table) error {
	if f.JSON {
		return printJSON(t.out, result)
	}
	return rows.print(t.out)
}

// table has rows of cells. The first row has the titles.
type table [][]any

func (t *table) add(cells ...any) { *t = append(*t, cells) }

// print aligns the columns, and prints "-" for an empty cell.
func (t table) print(w io.Writer) error {
	aligned := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range t {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = cmp.Or(fmt.Sprint(cell), "-")
		}
		fmt.Fprintln(aligned, strings.Join(cells, "\t"))
	}
	return aligned.Flush()
}

func printJSON(w io.Writer, value any) error { return encodeJSON(w, value, "  ") }

// printJSONLine prints a value on one line.
func printJSONLine(w io.Writer, value any) error { return encodeJSON(w, value, "") }

func encodeJSON(w io.Writer, value any, indent string) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", indent)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(value)
}
