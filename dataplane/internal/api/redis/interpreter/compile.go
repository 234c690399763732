package interpreter

import (
	"reflect"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// Corrected code calls these global functions. No variable of a script can have such a name.
const (
	textFunction   = "(text)"
	numberFunction = "(number)"
	valuesFunction = "(values)"
)

func compile(text, name string) (*lua.FunctionProto, error) {
	if strings.HasPrefix(text, "#!") { // the node has read the flags
		text = "--" + text
	}
	tree, err := parse.Parse(strings.NewReader(text), name)
	if err != nil {
		return nil, err
	}
	walk(reflect.ValueOf(tree))
	return lua.Compile(tree, name)
}

// walk corrects each node of a syntax tree, after its children.
func walk(v reflect.Value) {
	switch v.Kind() {
	case reflect.Interface:
		if !v.IsNil() {
			walk(v.Elem())
			correct(v.Interface())
		}
	case reflect.Pointer:
		walk(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			walk(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			walk(v.Field(i))
		}
	default:
	}
}

// correct rewrites a node that gopher-lua would evaluate differently from Lua.
func correct(node any) {
	switch n := node.(type) {
	case *ast.StringConcatOpExpr: // Lua writes a number with 14 digits
		n.Lhs = textOperand(n.Lhs)
		n.Rhs = textOperand(n.Rhs)
	case *ast.NumberExpr: // 010 is not octal, and 1e999 is infinite
		if number, ok := parseNumber(n.Value); ok {
			n.Value = strconv.FormatFloat(number, 'g', -1, 64)
		}
	case *ast.NumberForStmt: // the bounds may be strings, such as ARGV[1]
		n.Init = callOf(numberFunction, n.Init)
		n.Limit = callOf(numberFunction, n.Limit)
		if n.Step != nil {
			n.Step = callOf(numberFunction, n.Step)
		}
	case *ast.LocalAssignStmt: // only "local function f", which has a last line, can see itself
		if len(n.Exprs) == 1 && n.LastLine() == 0 {
			if f, ok := n.Exprs[0].(*ast.FunctionExpr); ok {
				n.Exprs[0] = callOf(valuesFunction, f)
			}
		}
	case *ast.AssignStmt: // a, b = b, a reads both before it assigns one
		if len(n.Rhs) > 1 {
			n.Rhs = []ast.Expr{callOf(valuesFunction, n.Rhs...)}
		}
	}
}

func textOperand(e ast.Expr) ast.Expr {
	switch e.(type) {
	case *ast.StringExpr, *ast.StringConcatOpExpr:
		return e
	}
	return callOf(textFunction, e)
}

func callOf(name string, args ...ast.Expr) ast.Expr {
	call := &ast.FuncCallExpr{Func: &ast.IdentExpr{Value: name}, Args: args}
	call.Func.SetLine(args[0].Line())
	call.SetLine(args[0].Line())
	return call
}
