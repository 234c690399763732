package lua

import "slices"

// maxNesting is Lua's limit for nested blocks and expressions.
const maxNesting = 200

// compiler parses by recursive descent, and returns a closure for each expression and statement.
type compiler struct {
	lexer
	*scope      // the innermost function; never nil, and replaced while a nested function is compiled
	nesting int // the number of open blocks and expressions, across all functions
}

// scope is the state of a function that is being compiled.
type scope struct {
	code     *code
	outer    *scope
	visible  []*variable // the index is the variable's slot
	captures []*variable // the captured variables of outer functions, which Lua calls upvalues; see Function.upvalues
	hasDots  bool        // the function accepts extra arguments as "..."
	loops    int         // the number of loops around the current statement
}

// variable is a local variable. If a function captures it, its slot holds a *Value, which each declaration allocates
// anew. The capturing function may come later in the text, so compiled code must read isCaptured at run time.
type variable struct {
	name       string
	slot       int
	isCaptured bool
}

// declare begins a new instance of the variable in a frame. Closures keep the instance that they have captured.
func (v *variable) declare(f *frame, value Value) {
	if v.isCaptured {
		value = new(value)
	}
	f.slots[v.slot] = value
}

// place returns the location of the variable's value in a frame.
func (v *variable) place(f *frame) *Value {
	if v.isCaptured {
		return f.slots[v.slot].(*Value)
	}
	return &f.slots[v.slot]
}

// Compile compiles a text into a function, which is immutable and can run in any State. chunk names the text in errors.
func Compile(text, chunk string) (f *Function, err error) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case syntaxError:
			err = cause.error
		default:
			panic(cause)
		}
	}()

	c := &compiler{
		lexer: lexer{chunk: chunk, rest: newlines.Replace(text), line: 1},
		scope: &scope{code: &code{chunk: chunk}, hasDots: true},
	}
	c.advance()
	c.code.body = c.block()
	c.expect(tokenEnd)
	return &Function{code: c.code}, nil
}

// descend enters a nested block or expression, and ascend leaves it.
func (c *compiler) descend() {
	c.nesting++
	if c.nesting > maxNesting {
		c.fail("chunk has too many syntax levels")
	}
}

func (c *compiler) ascend() { c.nesting-- }

func (s *scope) addVariable(name string) *variable {
	v := &variable{name: name, slot: len(s.visible)}
	s.visible = append(s.visible, v)
	s.code.slots = max(s.code.slots, len(s.visible))
	return v
}

func (s *scope) addVariables(names []string) (added []*variable) {
	for _, name := range names {
		added = append(added, s.addVariable(name))
	}
	return added
}

// truncateVariables ends the scope of all but the first count variables.
func (s *scope) truncateVariables(count int) { s.visible = s.visible[:count] }

// resolve returns the named local variable, or nil. Every function between its declaration and this use captures it.
func (s *scope) resolve(name string) *variable {
	if s == nil { // the search has passed the outermost function
		return nil
	}
	for _, v := range slices.Backward(s.visible) {
		if v.name == name {
			return v
		}
	}

	v := s.outer.resolve(name)
	if v != nil && !slices.Contains(s.captures, v) {
		v.isCaptured = true
		s.captures = append(s.captures, v)
	}
	return v
}

// variable compiles a name, which refers to a global, an upvalue or a local variable.
func (c *compiler) variable() *expression {
	name := c.expect(tokenName)
	v := c.resolve(name)
	if v == nil {
		global := c.index(&expression{value: func(f *frame) Value { return f.Globals }}, constant(name))
		global.name = "global '" + name + "'"
		return global
	}

	if i := slices.Index(c.captures, v); i >= 0 {
		return &expression{
			name:   "upvalue '" + name + "'",
			value:  func(f *frame) Value { return *f.function.upvalues[i] },
			assign: func(f *frame, value Value) { *f.function.upvalues[i] = value },
		}
	}

	return &expression{
		name:   "local '" + name + "'",
		local:  v,
		value:  func(f *frame) Value { return *v.place(f) },
		assign: func(f *frame, value Value) { *v.place(f) = value },
	}
}

// function compiles the parameters and the body of a function that begins on the given line. A method has the implicit
// parameter self.
func (c *compiler) function(line int, implicit ...string) *expression {
	compiled := &code{chunk: c.chunk}
	c.scope = &scope{code: compiled, outer: c.scope}
	c.parameters(implicit)
	compiled.body = c.block()
	c.expectClosing("end", "function", line)
	captures := c.captures
	c.scope = c.outer
	return c.closure(compiled, captures)
}

// closure returns the expression that creates a function inside this scope, and binds the variables that it captures.
func (s *scope) closure(compiled *code, captures []*variable) *expression {
	inherited := make([]int, len(captures)) // the index among this scope's upvalues, or -1 for one of its own variables
	for i, v := range captures {
		inherited[i] = slices.Index(s.captures, v)
	}

	return &expression{value: func(f *frame) Value {
		upvalues := make([]*Value, len(captures))
		for i, v := range captures {
			if inherited[i] >= 0 {
				upvalues[i] = f.function.upvalues[inherited[i]]
			} else {
				upvalues[i] = v.place(f)
			}
		}
		return &Function{code: compiled, upvalues: upvalues}
	}}
}

// parameters compiles a parameter list in parentheses. The implicit parameters come first.
func (c *compiler) parameters(implicit []string) {
	names := implicit
	c.expect("(")
	for hasMore := c.kind != ")"; hasMore; hasMore = c.accept(",") {
		if c.accept("...") {
			c.hasDots = true
			break
		}
		names = append(names, c.expect(tokenName))
	}
	c.expect(")")

	c.code.parameters = c.addVariables(names)
	if c.hasDots { // Lua 5.1 also offers the extra arguments as a table
		c.code.arg = c.addVariable("arg")
	}
}
