package lua

import (
	"math"
	"slices"
	"strings"
)

// maxHandlers limits a chain of tables in __index or __newindex. As in Lua's manual, such a key of a metatable is
// called an event, and its value a handler.
const maxHandlers = 100

// Metatable returns the metatable of a value, or nil.
func (s *State) Metatable(v Value) *Table {
	switch v := v.(type) {
	case *Table:
		return v.Meta
	case string:
		return s.StringMeta
	}
	return nil
}

// Index returns object[key]. The name describes the object in an error, and may be empty.
func (s *State) Index(object, key Value, name string) Value {
	for range maxHandlers {
		t, isTable := object.(*Table)
		if v := t.Get(key); v != nil { // a nil table counts as empty
			return v
		}

		switch handler := s.Metatable(object).Get("__index").(type) {
		case nil:
			if !isTable {
				s.raiseType("index", object, name)
			}
			return nil
		case *Function:
			return At(s.Call(handler, object, key), 0)
		default:
			object = handler
			name = ""
		}
	}
	s.Raise("loop in gettable")
	return nil
}

// setIndex assigns object[key], following __newindex if the key is absent.
func (s *State) setIndex(object, key, value Value, name string) {
	for range maxHandlers {
		handler := s.Metatable(object).Get("__newindex")
		if t, ok := object.(*Table); ok {
			if slot := s.checkedSlot(t, key); *slot != nil || handler == nil {
				*slot = value
				return
			}
		}

		switch handler.(type) {
		case nil:
			s.raiseType("index", object, name)
		case *Function:
			s.Call(handler, object, key, value)
			return
		}
		object = handler
		name = ""
	}
	s.Raise("loop in settable")
}

// Writable returns a table, or raises an error if scripts must not change it.
func (s *State) Writable(t *Table) *Table {
	if t.IsReadOnly {
		s.Raise("Attempt to modify a readonly table")
	}
	return t
}

// RawSet is like Table.Set, but raises an error for a read-only table or an invalid key.
func (s *State) RawSet(t *Table, key, value Value) { *s.checkedSlot(t, key) = value }

// checkedSlot is like Table.slot, but raises the errors of RawSet.
func (s *State) checkedSlot(t *Table, key Value) *Value {
	if key == nil {
		s.Raise("table index is nil")
	}
	if n, ok := key.(float64); ok && math.IsNaN(n) {
		s.Raise("table index is NaN")
	}
	return s.Writable(t).slot(key)
}

// arithmetic is an operator for numbers.
type arithmetic struct {
	event string // the key of the operator's handler in a metatable
	apply func(a, b float64) float64
}

var (
	negation    = arithmetic{"__unm", func(a, _ float64) float64 { return -a }}
	arithmetics = map[string]arithmetic{
		"+": {"__add", func(a, b float64) float64 { return a + b }},
		"-": {"__sub", func(a, b float64) float64 { return a - b }},
		"*": {"__mul", func(a, b float64) float64 { return a * b }},
		"/": {"__div", func(a, b float64) float64 { return a / b }},
		// The conversion prevents a fused multiply-add, which would round differently.
		"%": {"__mod", func(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) }},
		"^": {"__pow", Pow},
	}
)

// compute applies the operator to a and b. The expressions left and right only name these values in an error.
func (op arithmetic) compute(s *State, a, b Value, left, right *expression) Value {
	x, isLeftNumber := ToNumber(a)
	y, isRightNumber := ToNumber(b)
	if isLeftNumber && isRightNumber {
		return op.apply(x, y)
	}

	handler := s.eitherHandler(a, b, op.event)
	if handler == nil {
		// Blame the first operand that is not a number. raiseType does not return.
		if !isLeftNumber {
			s.raiseType("perform arithmetic on", a, left.name)
		}
		s.raiseType("perform arithmetic on", b, right.name)
	}
	return At(s.Call(handler, a, b), 0)
}

func (s *State) eitherHandler(a, b Value, event string) Value {
	if handler := s.Metatable(a).Get(event); handler != nil {
		return handler
	}
	return s.Metatable(b).Get(event)
}

// compareByHandler calls the metamethod for a comparison. ok is false unless both values share the same one.
func (s *State) compareByHandler(a, b Value, event string) (result, ok bool) {
	handler := s.Metatable(a).Get(event)
	if handler == nil || handler != s.Metatable(b).Get(event) {
		return false, false
	}
	return IsTrue(At(s.Call(handler, a, b), 0)), true
}

var comparisons = map[string]func(s *State, a, b Value) bool{
	"==": (*State).equal,
	"<":  (*State).Less,
	"<=": (*State).lessOrEqual,
	"~=": func(s *State, a, b Value) bool { return !s.equal(a, b) },
	">":  func(s *State, a, b Value) bool { return s.Less(b, a) },
	">=": func(s *State, a, b Value) bool { return s.lessOrEqual(b, a) },
}

// both asserts that two values are of type T.
func both[T any](a, b Value) (x, y T, ok bool) {
	if x, ok = a.(T); ok {
		y, ok = b.(T)
	}
	return x, y, ok
}

func (s *State) equal(a, b Value) bool {
	if x, y, ok := both[*Table](a, b); ok && x != y {
		result, _ := s.compareByHandler(a, b, "__eq") // without a shared handler, distinct tables are unequal
		return result
	}
	return a == b
}

// Less is the operator <.
func (s *State) Less(a, b Value) bool {
	if x, y, ok := both[float64](a, b); ok {
		return x < y
	}
	if x, y, ok := both[string](a, b); ok {
		return x < y
	}

	result, ok := s.compareByHandler(a, b, "__lt")
	if !ok {
		s.raiseOrder(a, b)
	}
	return result
}

func (s *State) lessOrEqual(a, b Value) bool {
	if x, y, ok := both[float64](a, b); ok {
		return x <= y
	}
	if x, y, ok := both[string](a, b); ok {
		return x <= y
	}

	if result, ok := s.compareByHandler(a, b, "__le"); ok {
		return result
	}

	// Without __le, Lua evaluates "a <= b" as "not (b < a)".
	isGreater, ok := s.compareByHandler(b, a, "__lt")
	if !ok {
		s.raiseOrder(a, b)
	}
	return !isGreater
}

func (s *State) raiseOrder(a, b Value) {
	if TypeName(a) == TypeName(b) {
		s.Raise("attempt to compare two %s values", TypeName(a))
	}
	s.Raise("attempt to compare %s with %s", TypeName(a), TypeName(b))
}

func (s *State) length(v Value, name string) Value {
	if text, ok := v.(string); ok {
		return float64(len(text))
	}

	t, ok := v.(*Table)
	if !ok {
		s.raiseType("get length of", v, name)
	}
	return float64(t.Len())
}

// concat joins the values of the operands in a .. b .. c from the right. It overwrites the values.
func (s *State) concat(values []Value, operands []*expression) Value {
	for len(values) > 1 {
		if text, count := joinTrailingTexts(values); count > 1 {
			values = append(values[:len(values)-count], text)
			continue
		}

		// One of the last two values is of another type, so they need a metamethod.
		i := len(values) - 2
		joined := s.concatByHandler(values[i], values[i+1], operands[i], operands[i+1])
		values = append(values[:i], joined)
	}
	return values[0]
}

// joinTrailingTexts joins the strings and numbers at the end of values in one step, and returns how many there are.
func joinTrailingTexts(values []Value) (joined string, count int) {
	texts := make([]string, 0, 8) // a short list stays on the stack
	for _, v := range slices.Backward(values) {
		text, ok := ToText(v)
		if !ok {
			break
		}
		texts = append(texts, text)
	}
	slices.Reverse(texts)
	return strings.Join(texts, ""), len(texts)
}

// concatByHandler calls the metamethod for a .. b. The expressions left and right only name these values in an error.
func (s *State) concatByHandler(a, b Value, left, right *expression) Value {
	handler := s.eitherHandler(a, b, "__concat")
	if handler == nil {
		// Blame the first operand that is not a text. raiseType does not return.
		if _, isText := ToText(a); !isText {
			s.raiseType("concatenate", a, left.name)
		}
		s.raiseType("concatenate", b, right.name)
	}
	return At(s.Call(handler, a, b), 0)
}
