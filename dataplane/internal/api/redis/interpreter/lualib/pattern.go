package lualib

import (
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

// maxCaptures is Lua's limit for the captures of one pattern.
const maxCaptures = 32

// These special values of capture.end are not offsets.
const (
	captureOpen     = -1 // the closing parenthesis has not been reached
	capturePosition = -2 // the capture is "()", which yields a position
)

// capture is the range of the subject that a part of the pattern in parentheses has matched.
type capture struct{ start, end int }

// matcher matches a pattern by backtracking. As in Lua, a malformed part is an error only when a match reaches it.
type matcher struct {
	call             lua.Call
	subject, pattern string
	isAnchored       bool
	start, end       int // the offsets of the last match
	captures         []capture
}

// newMatcher returns a matcher for the first two arguments of a call. A leading ^ anchors the pattern.
func newMatcher(c lua.Call) *matcher {
	m := newUnanchoredMatcher(c)
	m.pattern, m.isAnchored = strings.CutPrefix(m.pattern, "^")
	return m
}

// newUnanchoredMatcher is like newMatcher, but treats ^ as an ordinary character, as gmatch does.
func newUnanchoredMatcher(c lua.Call) *matcher {
	return &matcher{call: c, subject: c.Text(1), pattern: lua.BeforeZero(c.Text(2))}
}

// search finds the first match from an offset on.
func (m *matcher) search(from int) bool {
	m.captures = m.captures[:0]
	for m.start = from; m.start <= len(m.subject); m.start++ {
		if ok := m.tryMatch(m.start, m.pattern); ok || m.isAnchored {
			return ok
		}
	}
	return false
}

// nextStart returns the offset for the next search, which advances even after an empty match.
func (m *matcher) nextStart() int { return max(m.end, m.start+1) }

func (m *matcher) whole() string { return m.subject[m.start:m.end] }

// result returns capture i, counting from 0. If the pattern has no captures, the whole match serves as capture 0.
func (m *matcher) result(i int) lua.Value {
	switch {
	case i == 0 && len(m.captures) == 0:
		return m.whole()
	case i >= len(m.captures):
		m.call.Fail("invalid capture index")
	case m.captures[i].end == captureOpen:
		m.call.Fail("unfinished capture")
	case m.captures[i].end == capturePosition:
		return float64(m.captures[i].start + 1)
	}
	return m.subject[m.captures[i].start:m.captures[i].end]
}

func (m *matcher) results() []lua.Value {
	values := make([]lua.Value, max(1, len(m.captures)))
	for i := range values {
		values[i] = m.result(i)
	}
	return values
}

// tryMatch matches the rest of the pattern at an offset, and sets the end and the captures. If it returns false, the
// captures stay as they were.
func (m *matcher) tryMatch(at int, pattern string) bool {
	switch {
	case pattern == "", pattern == "$":
		m.end = at
		return pattern == "" || at == len(m.subject)
	case strings.HasPrefix(pattern, "()"):
		return m.openCapture(capture{at, capturePosition}, pattern[2:])
	case pattern[0] == '(':
		return m.openCapture(capture{at, captureOpen}, pattern[1:])
	case pattern[0] == ')':
		return m.closeCapture(at, pattern[1:])
	case strings.HasPrefix(pattern, "%b"):
		return m.balanced(at, pattern[2:])
	case strings.HasPrefix(pattern, "%f"):
		return m.frontier(at, pattern[2:])
	case pattern[0] == '%' && isDigit(byteAt(pattern, 1)):
		return m.backReference(at, int(pattern[1])-'1', pattern[2:])
	}

	// The next item is a character class, with an optional quantifier.
	class, rest := m.cutClass(pattern)
	switch byteAt(rest, 0) {
	case '?':
		return (m.hasClassAt(at, class) && m.tryMatch(at+1, rest[1:])) || m.tryMatch(at, rest[1:])
	case '+':
		return m.hasClassAt(at, class) && m.longest(at+1, class, rest[1:])
	case '*':
		return m.longest(at, class, rest[1:])
	case '-':
		return m.shortest(at, class, rest[1:])
	}
	return m.hasClassAt(at, class) && m.tryMatch(at+1, rest)
}

// longest matches as many characters of a class as still let the rest of the pattern match.
func (m *matcher) longest(at int, class, rest string) bool {
	end := at
	for m.hasClassAt(end, class) {
		end++
	}
	for end >= at && !m.tryMatch(end, rest) {
		end--
	}
	return end >= at
}

// shortest matches as few characters of a class as let the rest of the pattern match.
func (m *matcher) shortest(at int, class, rest string) bool {
	for ; !m.tryMatch(at, rest); at++ {
		if !m.hasClassAt(at, class) {
			return false
		}
	}
	return true
}

func (m *matcher) openCapture(c capture, rest string) bool {
	if len(m.captures) == maxCaptures {
		m.call.Fail("too many captures")
	}

	m.captures = append(m.captures, c)
	ok := m.tryMatch(c.start, rest)
	if !ok {
		m.captures = m.captures[:len(m.captures)-1]
	}
	return ok
}

// closeCapture ends the innermost open capture, and reopens it if the rest of the pattern does not match.
func (m *matcher) closeCapture(at int, rest string) bool {
	for i, c := range slices.Backward(m.captures) {
		if c.end == captureOpen {
			m.captures[i].end = at
			ok := m.tryMatch(at, rest)
			if !ok {
				m.captures[i] = c
			}
			return ok
		}
	}
	m.call.Fail("invalid pattern capture")
	return false
}

// backReference matches %1 to %9, which repeat the text of capture i.
func (m *matcher) backReference(at, i int, rest string) bool {
	if i < 0 || i >= len(m.captures) || m.captures[i].end == captureOpen {
		m.call.Fail("invalid capture index")
	}
	text, ok := m.result(i).(string)
	return ok && strings.HasPrefix(m.subject[at:], text) && m.tryMatch(at+len(text), rest)
}

// balanced matches %bxy: a text from an x to the y that balances it. pattern begins after the %b.
func (m *matcher) balanced(at int, pattern string) bool {
	if len(pattern) < 2 {
		m.call.Fail("unbalanced pattern")
	}
	if byteAt(m.subject, at) != pattern[0] {
		return false
	}

	depth := 1
	for at++; depth > 0 && at < len(m.subject); at++ {
		switch m.subject[at] {
		case pattern[1]:
			depth--
		case pattern[0]:
			depth++
		}
	}
	return depth == 0 && m.tryMatch(at, pattern[2:])
}

// frontier matches %f[set]: the point between a byte outside the set and one inside it. pattern begins after the %f.
func (m *matcher) frontier(at int, pattern string) bool {
	if byteAt(pattern, 0) != '[' {
		m.call.Fail("missing '[' after '%%f' in pattern")
	}
	set, rest := m.cutClass(pattern)
	entersSet := !isInSet(byteAt(m.subject, at-1), set) && isInSet(byteAt(m.subject, at), set)
	return entersSet && m.tryMatch(at, rest)
}

// cutClass splits a pattern after its first character class: a, %a or [a].
func (m *matcher) cutClass(pattern string) (class, rest string) {
	switch {
	case pattern == "%":
		m.call.Fail("malformed pattern (ends with '%%')")
	case pattern[0] == '%':
		return pattern[:2], pattern[2:]
	case pattern[0] != '[':
		return pattern[:1], pattern[1:]
	}

	// A ] that comes first in the set stands for itself.
	first := len(pattern) - len(strings.TrimPrefix(pattern[1:], "^"))
	for i := first; i < len(pattern); i++ {
		if pattern[i] == '%' {
			i++
		} else if pattern[i] == ']' && i > first {
			return pattern[:i+1], pattern[i+1:]
		}
	}
	m.call.Fail("malformed pattern (missing ']')")
	return "", ""
}

// hasClassAt reports whether the subject's character at an offset belongs to a class.
func (m *matcher) hasClassAt(at int, class string) bool {
	switch {
	case at >= len(m.subject):
		return false
	case class[0] == '%':
		return isInClass(m.subject[at], class[1])
	case class[0] == '[':
		return isInSet(m.subject[at], class)
	}
	return class == "." || class[0] == m.subject[at]
}
