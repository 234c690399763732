package lualib

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

func coroutineLibrary() *lua.Table {
	return Functions{
		"create": func(c lua.Call) []lua.Value { return Return(newCoroutine(c)) },
		"status": func(c lua.Call) []lua.Value { return Return(checkCoroutine(c).Status()) },
		"yield":  func(c lua.Call) []lua.Value { return c.Yield(c.Args) },
		"wrap":   wrap,
		"resume": func(c lua.Call) []lua.Value {
			co := checkCoroutine(c)
			return withStatus(c.Resume(co, c.Args[1:]))
		},
		"running": func(c lua.Call) []lua.Value {
			if co := c.Running(); co != nil {
				return Return(co)
			}
			return Return(nil)
		},
	}.Table()
}

func newCoroutine(c lua.Call) *lua.Coroutine {
	body, ok := c.Arg(1).(*lua.Function)
	c.Require(ok && !body.IsNative(), 1, "Lua function expected")
	return lua.NewCoroutine(body)
}

func checkCoroutine(c lua.Call) *lua.Coroutine {
	co, ok := c.Arg(1).(*lua.Coroutine)
	c.Require(ok, 1, "coroutine expected")
	return co
}

func wrap(c lua.Call) []lua.Value {
	co := newCoroutine(c)
	return Return(lua.NewFunction("wrap", func(c lua.Call) []lua.Value {
		results, err := c.Resume(co, c.Args)
		if err != nil {
			c.Throw(withPosition(c, err.Value, callerLevel))
		}
		return results
	}))
}
