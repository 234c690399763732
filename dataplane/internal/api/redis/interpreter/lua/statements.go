package lua

import "slices"

// flow describes how a function continues after a statement.
type flow uint8

const (
	flowNext flow = iota
	flowBreak
	flowReturn
	flowTailCall
)

// afterLoop returns how a function continues after a loop that was left early. A "break" ends only the loop.
func (ending flow) afterLoop() flow {
	if ending == flowBreak {
		return flowNext
	}
	return ending
}

// statement is a compiled statement.
type statement func(*frame) flow

// sequence joins statements into one, which stops at the first "break" or "return".
func sequence(list []statement) statement {
	if len(list) == 1 {
		return list[0]
	}

	return func(f *frame) flow {
		for _, s := range list {
			if ending := s(f); ending != flowNext {
				return ending
			}
		}
		return flowNext
	}
}

func (c *compiler) isAtEndOfBlock() bool {
	return slices.Contains([]string{"end", "else", "elseif", "until", tokenEnd}, c.kind)
}

func (c *compiler) block() statement {
	defer c.truncateVariables(len(c.visible))
	return c.statements()
}

// statements compiles a block, and leaves its variables visible.
func (c *compiler) statements() statement {
	c.descend()
	defer c.ascend()

	var list []statement
	for !c.isAtEndOfBlock() {
		mustBeLast := c.kind == "return" || c.kind == "break"
		list = append(list, c.statement())
		c.accept(";")
		if mustBeLast {
			break
		}
	}
	return sequence(list)
}

func (c *compiler) statement() statement {
	line := c.line
	switch {
	case c.accept("if"):
		return c.conditional(line)
	case c.accept("while"):
		return c.whileLoop(line)
	case c.accept("repeat"):
		return c.repeatLoop(line)
	case c.accept("for"):
		return c.forLoop(line)
	case c.accept("function"):
		return c.namedFunction(line)
	case c.accept("local"):
		return c.declaration()
	case c.accept("return"):
		return c.returning()
	case c.accept("do"):
		body := c.block()
		c.expectClosing("end", "do", line)
		return body
	case c.accept("break"):
		if c.loops == 0 {
			c.fail("no loop to break")
		}
		return func(*frame) flow { return flowBreak }
	}

	// Any other statement is a call or an assignment, both of which begin with an expression.
	e := c.suffixed()
	if !e.isCall() {
		return c.assignment(e)
	}
	return func(f *frame) flow {
		f.call(e.callee(f))
		return flowNext
	}
}

// conditional compiles what follows "if". Here and in the loops, line is that of the opening keyword.
func (c *compiler) conditional(line int) statement {
	var conditions []*expression
	var bodies []statement
	for hasMore := true; hasMore; hasMore = c.accept("elseif") {
		conditions = append(conditions, c.expression())
		c.expect("then")
		bodies = append(bodies, c.block())
	}
	if c.accept("else") {
		conditions = append(conditions, constant(true))
		bodies = append(bodies, c.block())
	}
	c.expectClosing("end", "if", line)

	return func(f *frame) flow {
		for i, condition := range conditions {
			if IsTrue(condition.value(f)) {
				return bodies[i](f)
			}
		}
		return flowNext
	}
}

// loopBody compiles "do ... end", in which the loop's variables are visible.
func (c *compiler) loopBody(keyword string, line int, names ...string) (statement, []*variable) {
	defer c.truncateVariables(len(c.visible))
	variables := c.addVariables(names)
	c.expect("do")
	c.loops++
	body := c.statements()
	c.loops--
	c.expectClosing("end", keyword, line)
	return body, variables
}

func (c *compiler) whileLoop(line int) statement {
	condition := c.expression()
	body, _ := c.loopBody("while", line)

	return func(f *frame) flow {
		for IsTrue(condition.value(f)) {
			if ending := body(f); ending != flowNext {
				return ending.afterLoop()
			}
		}
		return flowNext
	}
}

// repeatLoop compiles what follows "repeat". The body's variables remain visible in the condition.
func (c *compiler) repeatLoop(line int) statement {
	defer c.truncateVariables(len(c.visible))
	c.loops++
	body := c.statements()
	c.loops--
	c.expectClosing("until", "repeat", line)
	condition := c.expression()

	return func(f *frame) flow {
		for {
			if ending := body(f); ending != flowNext {
				return ending.afterLoop()
			}
			if IsTrue(condition.value(f)) {
				return flowNext
			}
		}
	}
}

func (c *compiler) names() []string {
	names := []string{c.expect(tokenName)}
	for c.accept(",") {
		names = append(names, c.expect(tokenName))
	}
	return names
}

// forLoop compiles what follows "for": either a numeric loop, or a loop over an iterator.
func (c *compiler) forLoop(line int) statement {
	names := c.names()
	if len(names) == 1 && c.accept("=") {
		return c.numericLoop(line, names[0])
	}
	return c.iteratorLoop(line, names)
}

// iteratorLoop compiles a loop over an iterator, from the keyword "in" on.
func (c *compiler) iteratorLoop(line int, names []string) statement {
	c.expect("in")
	list := c.expressions()
	body, variables := c.loopBody("for", line, names...)

	return func(f *frame) flow {
		header := f.evalList(list)
		iterator := At(header, 0)
		state := At(header, 1)
		control := At(header, 2)
		for {
			f.line = line
			values := f.Call(iterator, state, control)
			if control = At(values, 0); control == nil {
				return flowNext
			}

			f.declare(variables, values)
			if ending := body(f); ending != flowNext {
				return ending.afterLoop()
			}
		}
	}
}

// numericLoop compiles what follows "for name =".
func (c *compiler) numericLoop(line int, name string) statement {
	start := c.expression()
	c.expect(",")
	end := c.expression()
	increment := constant(1.0)
	if c.accept(",") {
		increment = c.expression().operand() // a call at the end of the list must yield exactly one value
	}
	list := []*expression{start, end, increment}
	body, variables := c.loopBody("for", line, name)

	return func(f *frame) flow {
		header := f.evalList(list)
		f.line = line
		first := f.loopNumber(header[0], "initial value")
		limit := f.loopNumber(header[1], "limit")
		step := f.loopNumber(header[2], "step")

		// Lua begins one step early, which can round the first value.
		for i := first - step + step; isWithinLimit(i, limit, step); i += step {
			variables[0].declare(f, i)
			if ending := body(f); ending != flowNext {
				return ending.afterLoop()
			}
		}
		return flowNext
	}
}

// isWithinLimit reports whether a numeric loop continues with i. It never does if one of the numbers is NaN.
func isWithinLimit(i, limit, step float64) bool {
	if step > 0 {
		return i <= limit
	}
	return step <= 0 && i >= limit
}

func (f *frame) loopNumber(v Value, what string) float64 {
	n, ok := ToNumber(v)
	if !ok {
		f.Raise("'for' %s must be a number", what)
	}
	return n
}

// returning compiles what follows "return".
func (c *compiler) returning() statement {
	var list []*expression
	if !c.isAtEndOfBlock() && c.kind != ";" {
		list = c.expressions()
	}

	isTailCall := len(list) == 1 && list[0].isCall()
	if !isTailCall {
		return func(f *frame) flow {
			f.outgoing = f.evalList(list)
			return flowReturn
		}
	}

	return func(f *frame) flow {
		function, args := list[0].callee(f)
		if function.IsNative() { // keep this frame, because the errors of a Go function name its caller's line
			f.outgoing = f.call(function, args)
			return flowReturn
		}
		f.tail = function
		f.outgoing = args
		return flowTailCall
	}
}
