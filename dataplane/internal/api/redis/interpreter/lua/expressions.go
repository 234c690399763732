package lua

// expression is a compiled expression. The function value evaluates it. The other fields are set only for the forms of
// expression that they describe.
type expression struct {
	value  func(*frame) Value
	values func(*frame) []Value // set for a call and for "...", which yield any number of values
	name   string               // describes the expression in errors, as in "local 'a'"

	isConstant  bool                              // value may be called with a nil frame
	local       *variable                         // set if the expression is just this local variable
	assign      func(*frame, Value)               // sets the local variable or upvalue that the expression names
	object, key *expression                       // the parts of object[key]
	callee      func(*frame) (*Function, []Value) // evaluates the function and the arguments of a call
	joined      []*expression                     // the operands of a .. b .. c
}

func (e *expression) isCall() bool        { return e.callee != nil }
func (e *expression) isMultiValued() bool { return e.values != nil }
func (e *expression) isIndexed() bool     { return e.object != nil }
func (e *expression) isAssignable() bool  { return e.assign != nil || e.isIndexed() }

func constant(v Value) *expression {
	return &expression{isConstant: true, value: func(*frame) Value { return v }}
}

// operand returns the expression as if it were in parentheses, so that it yields one value and cannot be assigned to.
func (e *expression) operand() *expression {
	return &expression{value: e.value, name: e.name, isConstant: e.isConstant, local: e.local}
}

// evalPair evaluates two operands. If the left one is a local variable, it is read last: Lua does not copy such a
// variable, so "x + g()" sees what g has assigned to x.
func (f *frame) evalPair(left, right *expression) (a, b Value) {
	if left.local != nil {
		b = right.value(f)
		return *left.local.place(f), b
	}
	a = left.value(f)
	return a, right.value(f)
}

// evalList evaluates expressions, and returns their values after the leading ones. Only the last expression can yield
// several values.
func (f *frame) evalList(list []*expression, leading ...Value) []Value {
	values := append(make([]Value, 0, len(leading)+len(list)), leading...)
	for i, e := range list {
		if i == len(list)-1 && e.isMultiValued() {
			return append(values, e.values(f)...)
		}
		values = append(values, e.value(f))
	}
	return values
}

const unaryPrecedence = 7

// precedences ranks the binary operators. Any other token yields 0, which ends an expression.
var precedences = map[string]int{
	"or":  1,
	"and": 2,
	"<":   3, "<=": 3, ">": 3, ">=": 3, "==": 3, "~=": 3,
	"..": 4,
	"+":  5, "-": 5,
	"*": 6, "/": 6, "%": 6,
	"^": 8,
}

func (c *compiler) expression() *expression { return c.subexpression(0) }

func (c *compiler) expressions() []*expression {
	list := []*expression{c.expression()}
	for c.accept(",") {
		list = append(list, c.expression())
	}
	return list
}

// subexpression compiles an expression, stopping at the first binary operator whose precedence does not exceed limit.
func (c *compiler) subexpression(limit int) (e *expression) {
	c.descend()
	defer c.ascend()

	operator := c.kind
	if c.accept("not") || c.accept("-") || c.accept("#") {
		e = c.unary(operator, c.subexpression(unaryPrecedence))
	} else {
		e = c.simple()
	}

	for precedences[c.kind] > limit {
		operator = c.expect(c.kind)
		precedence := precedences[operator]
		if operator == ".." || operator == "^" { // these are right associative
			precedence--
		}
		e = c.binary(operator, e, c.subexpression(precedence))
	}
	return e
}

func (c *compiler) unary(operator string, e *expression) *expression {
	line := c.lastLine
	switch operator {
	case "not":
		return &expression{isConstant: e.isConstant, value: func(f *frame) Value { return !IsTrue(e.value(f)) }}
	case "#":
		return &expression{value: func(f *frame) Value {
			v := e.value(f)
			f.line = line
			return f.length(v, e.name)
		}}
	}

	if folded := fold(negation, e, e); folded != nil { // as in Lua, negation receives its operand twice
		return folded
	}
	return &expression{value: func(f *frame) Value {
		v := e.value(f)
		f.line = line
		return negation.compute(f.State, v, v, e, e)
	}}
}

// fold evaluates an operation on two constant numbers at compile time. It returns nil for any other operands.
func fold(op arithmetic, left, right *expression) *expression {
	if left.isConstant && right.isConstant {
		if x, y, ok := both[float64](left.value(nil), right.value(nil)); ok {
			return constant(op.apply(x, y))
		}
	}
	return nil
}

func (c *compiler) binary(operator string, left, right *expression) *expression {
	switch operator {
	case "and", "or":
		return logical(operator, left, right)
	case "..":
		return c.concatenation(left, right)
	}

	line := c.lastLine
	if compare := comparisons[operator]; compare != nil {
		return &expression{value: func(f *frame) Value {
			a, b := f.evalPair(left, right)
			f.line = line
			return compare(f.State, a, b)
		}}
	}

	op := arithmetics[operator]
	if folded := fold(op, left, right); folded != nil {
		return folded
	}
	return &expression{value: func(f *frame) Value {
		a, b := f.evalPair(left, right)
		if x, y, ok := both[float64](a, b); ok {
			return op.apply(x, y)
		}
		f.line = line
		return op.compute(f.State, a, b, left, right)
	}}
}

// logical compiles "and" or "or".
func logical(operator string, left, right *expression) *expression {
	decisive := operator == "or" // the truth value of the left operand that skips the right one
	if left.isConstant && IsTrue(left.value(nil)) != decisive {
		return right.operand()
	}
	return &expression{value: func(f *frame) Value {
		if v := left.value(f); IsTrue(v) == decisive {
			return v
		}
		return right.value(f)
	}}
}

func (c *compiler) concatenation(left, right *expression) *expression {
	line := c.lastLine
	operands := []*expression{left, right.operand()}
	if right.joined != nil {
		operands = append(operands[:1], right.joined...) // a chain is joined in one step
	}

	return &expression{joined: operands, value: func(f *frame) Value {
		values := f.evalList(operands)
		f.line = line
		return f.concat(values, operands)
	}}
}

// simple compiles an expression without operators.
func (c *compiler) simple() *expression {
	literal := c.value
	switch {
	case c.accept(tokenNumber), c.accept(tokenString):
		return constant(literal)
	case c.accept("nil"):
		return constant(nil)
	case c.accept("true"):
		return constant(true)
	case c.accept("false"):
		return constant(false)
	case c.accept("function"):
		return c.function(c.line)
	case c.kind == "{":
		return c.constructor()
	case c.kind == "...":
		return c.dots()
	}
	return c.suffixed()
}

// dots compiles "...", which yields the extra arguments of the function.
func (c *compiler) dots() *expression {
	if !c.hasDots {
		c.fail("cannot use '...' outside a vararg function")
	}
	c.advance()
	c.code.usesDots = true

	return &expression{
		value:  func(f *frame) Value { return At(f.dots, 0) },
		values: func(f *frame) []Value { return f.dots },
	}
}

// prefix compiles a name, or an expression in parentheses.
func (c *compiler) prefix() *expression {
	if c.kind == tokenName {
		return c.variable()
	}

	line := c.line
	if !c.accept("(") {
		c.fail("unexpected symbol")
	}
	e := c.expression()
	c.expectClosing(")", "(", line)
	return e.operand()
}

// suffixed compiles an expression such as a.b[c]:d(e).
func (c *compiler) suffixed() *expression {
	e := c.prefix()
	for {
		switch {
		case c.accept("."):
			e = c.index(e, constant(c.expect(tokenName)))
		case c.accept("["):
			e = c.index(e, c.expression())
			c.expect("]")
		case c.accept(":"):
			e = c.methodCall(e, c.expect(tokenName))
		case c.kind == "(", c.kind == "{", c.kind == tokenString:
			e = c.call(e)
		default:
			return e
		}
	}
}

// index compiles object[key].
func (c *compiler) index(object, key *expression) *expression {
	line := c.lastLine
	name := "?"
	if key.isConstant {
		if text, ok := key.value(nil).(string); ok {
			name = text
		}
	}

	return &expression{name: "field '" + name + "'", object: object, key: key, value: func(f *frame) Value {
		o, k := f.evalPair(object, key)
		f.line = line
		return f.Index(o, k, object.name)
	}}
}

// arguments compiles the arguments of a call: a list in parentheses, or a single table constructor or string.
func (c *compiler) arguments() (list []*expression) {
	line := c.line
	switch {
	case c.kind == "{", c.kind == tokenString:
		return []*expression{c.simple()}
	case c.kind != "(":
		c.fail("function arguments expected")
	case line != c.lastLine:
		c.fail("ambiguous syntax (function call x new statement)")
	}

	c.advance()
	if c.kind != ")" {
		list = c.expressions()
	}
	c.expectClosing(")", "(", line)
	return list
}

func (c *compiler) call(function *expression) *expression {
	line := c.line
	list := c.arguments()
	return callOf(func(f *frame) (*Function, []Value) {
		callee := function.value(f)
		args := f.evalList(list)
		f.line = line
		return f.callable(callee, args, function.name)
	})
}

func (c *compiler) methodCall(object *expression, method string) *expression {
	line := c.line
	list := c.arguments()
	key := Value(method)
	name := "method '" + method + "'"

	return callOf(func(f *frame) (*Function, []Value) {
		self := object.value(f)
		f.line = line
		callee := f.Index(self, key, object.name)
		args := f.evalList(list, self)
		f.line = line // the arguments may have changed it
		return f.callable(callee, args, name)
	})
}

func callOf(callee func(*frame) (*Function, []Value)) *expression {
	return &expression{
		callee: callee,
		value:  func(f *frame) Value { return At(f.call(callee(f)), 0) },
		values: func(f *frame) []Value { return f.call(callee(f)) },
	}
}
