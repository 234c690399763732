package lua

import "math/bits"

// elementsPerBatch is how many fields without keys Lua collects before it stores them. Scripts can observe the delay:
// in {1, [1] = 2}, the element overwrites the explicit key.
const elementsPerBatch = 50

// constructor is an expression such as {1, k = 2, f()}.
type constructor struct {
	fields   []field
	trailing *expression // a last element with several values
	elements int         // counts the fields without keys
}

// field is an item of a constructor. A field without a key is called an element, and takes the next integer key.
type field struct {
	key, value *expression // key is nil for an element
	line       int
}

func (c *compiler) constructor() *expression {
	line := c.line
	c.expect("{")

	t := &constructor{}
	for hasMore := c.kind != "}"; hasMore; {
		next := c.field()
		hasSeparator := c.accept(",") || c.accept(";")
		hasMore = hasSeparator && c.kind != "}"
		isMultiValued := next.key == nil && next.value.isMultiValued()
		if !hasMore && isMultiValued {
			t.trailing = next.value
			break
		}

		t.fields = append(t.fields, next)
		if next.key == nil {
			t.elements++
		}
	}

	c.expectClosing("}", "{", line)
	return &expression{value: t.build}
}

func (c *compiler) field() (f field) {
	if c.accept("[") {
		f.key = c.expression()
		c.expect("]")
		c.expect("=")
	} else if c.kind == tokenName && c.nextKind() == "=" {
		f.key = constant(c.expect(tokenName))
		c.expect("=")
	}

	f.value = c.expression()
	f.line = c.lastLine
	return f
}

// build evaluates the constructor, and returns the new table.
func (c *constructor) build(f *frame) Value {
	t := &Table{}
	t.resize(roundSize(c.elements), roundSize(len(c.fields)-c.elements))

	batch := make([]Value, 0, 8)
	stored := 0
	for _, field := range c.fields {
		if field.key == nil {
			batch = append(batch, field.value.value(f))
		} else {
			key, value := f.evalPair(field.key, field.value)
			f.line = field.line
			f.RawSet(t, key, value)
		}
		if len(batch) == elementsPerBatch {
			stored += t.setElements(stored, batch)
			batch = batch[:0]
		}
	}

	if c.trailing != nil {
		batch = append(batch, c.trailing.values(f)...)
	}
	t.setElements(stored, batch)
	return t
}

// setElements copies values into the array, and returns their number.
func (t *Table) setElements(from int, values []Value) int {
	if end := from + len(values); end > len(t.array) {
		t.resize(end, len(t.nodes))
	}
	return copy(t.array[from:], values)
}

// roundSize rounds up to four significant bits, as Lua does with the sizes of a new table.
func roundSize(n int) int {
	unit := 1 << max(0, bits.Len(uint(n))-4)
	return (n + unit - 1) / unit * unit
}
