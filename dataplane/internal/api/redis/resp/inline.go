package resp

import (
	"bytes"
	"strconv"
	"strings"
)

const spaces = " \t\r\n\v\f"

// parseInline parses a command as people type it: one line of words, which are quoted if they contain spaces.
func (r *Reader) parseInline(line []byte, l Limits) (args [][]byte, err error) {
	total := 0
	for line = bytes.TrimLeft(line, spaces); len(line) > 0; line = bytes.TrimLeft(line, spaces) {
		var word []byte
		if word, line, err = cutWord(line); err != nil {
			return nil, err
		}
		args = append(args, word)
		total += ArgumentOverhead + len(word)

		switch {
		case l.IsUntrusted && (len(args) > untrustedArguments || len(word) > untrustedBytes):
			return nil, ProtocolError("unauthenticated inline request")
		case len(word) > l.ArgumentBytes || total > l.CommandBytes:
			return onlyName(args), ErrTooLarge
		}
		if !r.memory.ReserveCommand(total) {
			return onlyName(args), ErrNoMemory
		}
	}
	return args, nil
}

// cutWord returns the first word of a line without its quotes, and the rest of the line.
func cutWord(line []byte) (word, rest []byte, err error) {
	const unbalanced = ProtocolError("unbalanced quotes in request")
	word = []byte{}
	quote := byte(0) // the open quote, or 0 outside quotes
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case quote == 0 && isSpace(c):
			return word, line[i:], nil
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote != 0 && c == quote:
			if i+1 < len(line) && !isSpace(line[i+1]) {
				return nil, nil, unbalanced
			}
			return word, line[i+1:], nil
		case c == '\\' && i+1 < len(line) && canEscape(quote, line[i+1]):
			escaped, n := unescape(line[i+1:])
			word = append(word, escaped)
			i += n
		default:
			word = append(word, c)
		}
	}

	if quote != 0 {
		return nil, nil, unbalanced
	}
	return word, nil, nil
}

// canEscape reports whether a backslash escapes c within the given quotes. Single quotes allow only \'.
func canEscape(quote, c byte) bool { return quote == '"' || (quote == '\'' && c == quote) }

func isSpace(c byte) bool { return strings.IndexByte(spaces, c) >= 0 }

// unescape returns the byte for the text after a backslash, and the length of that text.
func unescape(text []byte) (c byte, n int) {
	if text[0] == 'x' && len(text) >= 3 {
		if code, err := strconv.ParseUint(string(text[1:3]), 16, 8); err == nil {
			return byte(code), 3
		}
	}
	if at := strings.IndexByte("nrtba", text[0]); at >= 0 {
		return "\n\r\t\b\a"[at], 1
	}
	return text[0], 1
}
