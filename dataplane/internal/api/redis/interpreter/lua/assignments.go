package lua

import "slices"

// declaration compiles what follows "local".
func (c *compiler) declaration() statement {
	if c.accept("function") {
		v := c.addVariable(c.expect(tokenName))
		function := c.function(c.line)
		return func(f *frame) flow {
			v.declare(f, nil) // the function may capture itself
			*v.place(f) = function.value(f)
			return flowNext
		}
	}

	names := c.names()
	var list []*expression
	if c.accept("=") {
		list = c.expressions()
	}
	variables := c.addVariables(names)

	if len(variables) == 1 && len(list) == 1 {
		return declare(variables[0], list[0])
	}
	return func(f *frame) flow {
		f.declare(variables, f.evalList(list))
		return flowNext
	}
}

// declare returns a statement that initialises a local variable with the value of e.
func declare(v *variable, e *expression) statement {
	return func(f *frame) flow {
		v.declare(f, e.value(f))
		return flowNext
	}
}

// namedFunction compiles what follows "function" in a statement.
func (c *compiler) namedFunction(line int) statement {
	defer c.truncateVariables(len(c.visible)) // this frees the hidden variables of evaluateEarly

	target := c.variable()
	for c.accept(".") {
		target = c.index(target, constant(c.expect(tokenName)))
	}
	var implicit []string
	if c.accept(":") {
		implicit = []string{"self"}
		target = c.index(target, constant(c.expect(tokenName)))
	}

	a := assignment{scope: c.scope}
	a.addTarget(target)
	return a.build([]*expression{c.function(line, implicit...)}, line)
}

// assignment compiles an assignment whose first target has already been parsed.
func (c *compiler) assignment(first *expression) statement {
	defer c.truncateVariables(len(c.visible)) // this frees the hidden variables of evaluateEarly
	a := assignment{scope: c.scope}
	for target := first; ; target = c.suffixed() {
		if !target.isAssignable() {
			c.fail("syntax error")
		}
		a.addTarget(target)
		if !c.accept(",") {
			break
		}
	}

	c.expect("=")
	list := c.expressions()
	return a.build(list, c.lastLine)
}

// assignment builds a statement that keeps Lua's order. It evaluates the objects and keys of the targets, then the
// values, and then assigns from right to left. As in frame.evalPair, a local variable is read only when it is used.
type assignment struct {
	scope   *scope
	steps   []statement
	targets []*expression
}

func (a *assignment) addTarget(target *expression) {
	if target.isIndexed() {
		a.saveComputedParts(target)
	}
	for _, earlier := range a.targets {
		if target.local != nil && earlier.isIndexed() { // "t[i], i = 1, 2" uses the old i
			a.saveReadsOf(target.local, earlier)
		}
	}
	a.targets = append(a.targets, target)
}

// saveComputedParts evaluates those parts of the target object[key] early that are neither local nor constant.
func (a *assignment) saveComputedParts(target *expression) {
	for _, part := range []*expression{target.object, target.key} {
		if part.local == nil && !part.isConstant {
			a.evaluateEarly(part)
		}
	}
}

// saveReadsOf evaluates those parts of the target object[key] early that are the given local variable.
func (a *assignment) saveReadsOf(local *variable, target *expression) {
	for _, part := range []*expression{target.object, target.key} {
		if part.local == local {
			a.evaluateEarly(part)
		}
	}
}

// evaluateEarly adds a step that stores the value of e in a hidden variable, and makes e read that variable instead.
func (a *assignment) evaluateEarly(e *expression) {
	hidden := a.scope.addVariable("")
	a.steps = append(a.steps, declare(hidden, e.operand()))
	*e = expression{name: e.name, value: func(f *frame) Value { return *hidden.place(f) }}
}

// build returns the statement that assigns the values of list to the targets.
func (a *assignment) build(list []*expression, line int) statement {
	targets := a.targets
	if len(targets) == 1 && len(list) == 1 {
		return sequence(append(a.steps, func(f *frame) flow {
			f.store(targets[0], list[0].value(f), line)
			return flowNext
		}))
	}

	return sequence(append(a.steps, func(f *frame) flow {
		values := f.evalList(list)
		for i, target := range slices.Backward(targets) {
			f.store(target, At(values, i), line)
		}
		return flowNext
	}))
}

// store assigns a value to a variable or to object[key].
func (f *frame) store(target *expression, value Value, line int) {
	if target.assign != nil {
		target.assign(f, value)
		return
	}
	f.line = line
	f.setIndex(target.object.value(f), target.key.value(f), value, target.object.name)
}
