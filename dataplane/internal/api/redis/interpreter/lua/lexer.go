package lua

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// These are the kinds of tokens other than keywords and symbols, whose kind is their own text.
const (
	tokenName   = "<name>"
	tokenNumber = "<number>"
	tokenString = "<string>"
	tokenEnd    = "<eof>"
)

const (
	digits  = "0123456789"
	letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"
)

var (
	keywords = strings.Fields("and break do else elseif end false for function if in local nil not or " +
		"repeat return then true until while")
	longSymbols = strings.Fields("... .. == ~= <= >=")
	// newlines normalises all line endings, even inside long strings.
	newlines = strings.NewReplacer("\r\n", "\n", "\n\r", "\n", "\r", "\n")
)

// syntaxError is the panic that Compile recovers.
type syntaxError struct{ error }

// lexer splits a text into tokens, and holds the current one. To look ahead, advance a copy.
type lexer struct {
	chunk     string // names the text in errors
	rest      string // the text after the token
	fromToken string // the text from the token on
	kind      string // a constant such as tokenName, or the text of a keyword or a symbol
	value     Value  // the value of a number or a string
	line      int    // the line on which the token ends
	lastLine  int    // the line on which the previous token ends
}

// text returns the source of the token.
func (l *lexer) text() string { return l.fromToken[:len(l.fromToken)-len(l.rest)] }

// fail panics with a syntax error at the current token.
func (l *lexer) fail(format string, args ...any) {
	near := l.text()
	if l.kind == tokenEnd {
		near = tokenEnd
	}
	panic(syntaxError{fmt.Errorf("%s:%d: %s near '%s'", l.chunk, l.line, fmt.Sprintf(format, args...), near)})
}

func (l *lexer) failAtEnd(message string) {
	l.take(len(l.rest))
	l.kind = tokenEnd
	l.fail("%s", message)
}

// take consumes and returns the next length bytes.
func (l *lexer) take(length int) string {
	taken := l.rest[:length]
	l.rest = l.rest[length:]
	l.line += strings.Count(taken, "\n")
	return taken
}

// takeAll consumes bytes for as long as they are in set.
func (l *lexer) takeAll(set string) { l.take(len(l.rest) - len(strings.TrimLeft(l.rest, set))) }

// takeOne consumes the next byte if it is in set, and reports whether it was.
func (l *lexer) takeOne(set string) bool {
	ok := beginsWithAny(l.rest, set)
	if ok {
		l.take(1)
	}
	return ok
}

func beginsWithAny(text, set string) bool { return text != "" && strings.IndexByte(set, text[0]) >= 0 }

// advance reads the next token.
func (l *lexer) advance() {
	l.lastLine = l.line
	l.skipSpacesAndComments()
	l.fromToken = l.rest

	switch {
	case l.rest == "":
		l.kind = tokenEnd
	case l.takeOne(letters):
		l.takeAll(letters + digits)
		l.kind = tokenName
		if slices.Contains(keywords, l.text()) {
			l.kind = l.text()
		}
	case beginsWithAny(strings.TrimPrefix(l.rest, "."), digits):
		l.kind = tokenNumber
		l.value = l.number()
	case l.takeOne(`"'`):
		l.kind = tokenString
		l.value = l.quoted(l.text())
	case l.isAtLongBracket():
		l.kind = tokenString
		l.value = l.bracketed("string")
	default:
		l.kind = l.symbol()
	}
}

func (l *lexer) skipSpacesAndComments() {
	for l.takeAll(Spaces); strings.HasPrefix(l.rest, "--"); l.takeAll(Spaces) {
		l.take(len("--"))
		if l.isAtLongBracket() {
			l.bracketed("comment")
		} else {
			comment, _, _ := strings.Cut(l.rest, "\n")
			l.take(len(comment))
		}
	}
}

func (l *lexer) symbol() string {
	for _, symbol := range longSymbols {
		if strings.HasPrefix(l.rest, symbol) {
			return l.take(len(symbol))
		}
	}
	return l.take(1)
}

func (l *lexer) number() float64 {
	l.takeAll(digits + ".")
	if l.takeOne("eE") {
		l.takeOne("+-")
	}
	l.takeAll(letters + digits) // this takes hexadecimal digits, and makes 1a one malformed token

	n, ok := parseNumber(l.text())
	if !ok {
		l.fail("malformed number")
	}
	return n
}

// quoted reads a string whose opening quote has been consumed.
func (l *lexer) quoted(quote string) string {
	var text []byte
	for !l.takeOne(quote) {
		switch {
		case l.rest == "" || l.rest == `\`:
			l.failAtEnd("unfinished string")
		case l.rest[0] == '\n':
			l.fail("unfinished string")
		case l.takeOne(`\`):
			text = append(text, l.escaped())
		default:
			text = append(text, l.take(1)...)
		}
	}
	return string(text)
}

// escaped reads what follows a backslash: a single character, or a byte as up to three decimal digits.
func (l *lexer) escaped() byte {
	if !beginsWithAny(l.rest, digits) {
		c := l.take(1)[0]
		if i := strings.IndexByte("abfnrtv", c); i >= 0 {
			return "\a\b\f\n\r\t\v"[i]
		}
		return c
	}

	n := 0
	for i := 0; i < 3 && beginsWithAny(l.rest, digits); i++ {
		n = 10*n + int(l.take(1)[0]-'0')
	}
	if n > math.MaxUint8 {
		l.fail("escape sequence too large")
	}
	return byte(n)
}

func (l *lexer) isAtLongBracket() bool {
	return strings.HasPrefix(l.rest, "[") && strings.HasPrefix(strings.TrimLeft(l.rest[1:], "="), "[")
}

// bracketed reads a long string or comment, such as [==[text]==].
func (l *lexer) bracketed(what string) string {
	level, _, _ := strings.Cut(l.rest[1:], "[")
	closing := "]" + level + "]"
	l.take(len(closing)) // the opening bracket has the same length

	text, _, ok := strings.Cut(l.rest, closing)
	if !ok {
		l.failAtEnd("unfinished long " + what)
	}
	l.take(len(text) + len(closing))
	return strings.TrimPrefix(text, "\n") // Lua ignores a newline directly after the opening bracket
}

// accept skips the token if it is of the given kind, and reports whether it was.
func (l *lexer) accept(kind string) bool {
	ok := l.kind == kind
	if ok {
		l.advance()
	}
	return ok
}

// expect skips a token that must be of the given kind, and returns its source.
func (l *lexer) expect(kind string) string {
	text := l.text()
	if !l.accept(kind) {
		l.fail("'%s' expected", kind)
	}
	return text
}

// expectClosing is like expect, for a token that closes a construct. Its error names the opening token and its line.
func (l *lexer) expectClosing(kind, opening string, line int) {
	if l.kind != kind && line != l.line {
		l.fail("'%s' expected (to close '%s' at line %d)", kind, opening, line)
	}
	l.expect(kind)
}

func (l *lexer) nextKind() string {
	ahead := *l
	ahead.advance()
	return ahead.kind
}
