package main

import (
	"fmt"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

const (
	// indent aligns the text of a step with its title.
	indent = "    "

	// These escape sequences set the style of a terminal's text.
	bold  = "\x1b[1m"
	cyan  = "\x1b[36m"
	green = "\x1b[1;32m"
	reset = "\x1b[0m"
)

// title begins a step.
func (d *demo) title(format string, args ...any) {
	d.step++
	text := wrap(fmt.Sprintf(format, args...), fmt.Sprintf("%2d. ", d.step), indent, width())
	fmt.Printf("\n%s\n", styled(bold, text))
}

// say prints a paragraph of the demo's own text.
func say(format string, args ...any) {
	fmt.Println(wrap(fmt.Sprintf(format, args...), indent, indent, width()))
}

// quote prints the output of a command or a server, set off from the demo's own text.
func quote(output string) {
	for line := range strings.Lines(output) {
		fmt.Println(styled(cyan, wrap(line, indent+"│ ", indent+"│   ", width())))
	}
}

func styled(style, text string) string {
	if !term.IsTerminal(int(os.Stdout.Fd())) || os.Getenv("NO_COLOR") != "" {
		return text
	}
	return style + text + reset
}

// width returns the number of columns that the output may use.
func width() int {
	const widest = 100
	columns, _, err := term.GetSize(int(os.Stdout.Fd()))
	if err != nil || columns == 0 {
		return widest
	}
	return min(columns, widest)
}

// wrap breaks text between words. It starts the first line with first, and the other lines with rest.
func wrap(text, first, rest string, columns int) string {
	var lines []string
	line := first
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
			line += word
		case utf8.RuneCountInString(line+" "+word) <= columns:
			line += " " + word
		default:
			lines = append(lines, line)
			line = rest + word
		}
	}
	return strings.Join(append(lines, line), "\n")
}
