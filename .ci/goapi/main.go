// Command goapi compares the exported names of Holdfast's promised packages with scripts/compatibility/go.txt, which
// lists one promise on each line, as the api directory of Go itself does. A name is promised unless its comment marks
// it as Experimental. The argument is the module's directory.
//
// apidiff does not fit, because it compares whole packages. It knows neither our marks, nor that a promised signature
// must reach only promised types.
package main

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

const (
	module   = "github.com/holdfast-io/holdfast/"
	listPath = "scripts/compatibility/go.txt"
)

var (
	experimentalMark = regexp.MustCompile(`(?m)^Experimental\b`)
	// The standard library and Prometheus's client make promises of their own.
	stablePackage = regexp.MustCompile(`^[^./]+(/|$)|^github\.com/prometheus/client_golang/prometheus$`)
)

func main() {
	log.SetFlags(0)
	dir := os.Args[1]
	text, err := os.ReadFile(filepath.Join(dir, listPath))
	if err != nil {
		log.Fatal(err)
	}
	listed := strings.Split(strings.TrimSpace(string(text)), "\n")

	var paths []string
	for _, line := range listed {
		path, _, _ := strings.Cut(line, ":")
		paths = append(paths, module+path)
	}
	config := &packages.Config{Mode: packages.NeedName | packages.NeedTypes | packages.NeedSyntax, Dir: dir}
	loaded, err := packages.Load(config, slices.Compact(paths)...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		log.Fatalf("the packages of %s must exist and compile: %v", listPath, err)
	}

	s := surface{promised: map[types.Object]bool{}, reached: map[types.Object]string{}}
	for _, p := range loaded {
		s.addPackage(p)
	}

	faults := report(without(listed, s.lines), "These promised Go names were removed or changed. Restore them, and add "+
		"new names beside them. An interface must keep exactly its methods, because users implement it:")
	faults += report(s.leaks(), "These promised names reach types that are not promised. Use other types, or mark "+
		"new names as Experimental:")
	if faults == 0 {
		faults += report(without(s.lines, listed), "These Go names are new. Mark them as Experimental in their "+
			"comments, or promise them forever by adding these lines to "+listPath+":")
	}
	if faults > 0 {
		os.Exit(1)
	}
}

func report(lines []string, advice string) (faults int) {
	if len(lines) > 0 {
		fmt.Printf("%s\n\n%s\n\n", advice, strings.Join(slices.Sorted(slices.Values(lines)), "\n"))
	}
	return len(lines)
}

func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
}

// A surface collects what the packages promise.
type surface struct {
	lines    []string
	promised map[types.Object]bool
	reached  map[types.Object]string // the types in promised signatures, each with one line that contains it
	pending  []types.Object          // the types in the line that is being described
}

func (s *surface) addPackage(p *packages.Package) {
	marked := markedRanges(p)
	isPromised := func(o types.Object) bool {
		return o.Exported() && !slices.ContainsFunc(marked, func(r [2]token.Pos) bool { return r[0] <= o.Pos() && o.Pos() < r[1] })
	}

	for _, name := range p.Types.Scope().Names() {
		o := p.Types.Scope().Lookup(name)
		if !isPromised(o) {
			continue
		}
		s.promised[o] = true

		switch o := o.(type) {
		case *types.Const:
			// Plain numbers and durations are limits and defaults, whose values may change.
			named, ok := o.Type().(*types.Named)
			value := ""
			if isEnum := ok && named.Obj().Pkg() == o.Pkg(); isEnum || o.Val().Kind() == constant.String {
				value = " = " + o.Val().ExactString()
			}
			s.add(o, "const %s %s%s", name, s.describe(o.Type()), value)
		case *types.Var:
			s.add(o, "var %s %s", name, s.describe(o.Type()))
		case *types.Func:
			s.add(o, "func %s%s", name, s.signature(o.Signature()))
		case *types.TypeName:
			s.addType(o, isPromised)
		}
	}
}

func (s *surface) addType(o *types.TypeName, isPromised func(types.Object) bool) {
	named, ok := o.Type().(*types.Named)
	if !ok {
		s.add(o, "type %s = %s", o.Name(), s.describe(o.Type()))
		return
	}

	if fields, ok := named.Underlying().(*types.Struct); ok {
		s.add(o, "type %s struct", o.Name())
		isPlain := fields.NumFields() > 0
		for f := range fields.Fields() {
			switch {
			case !isPromised(f):
				isPlain = false
			case f.Embedded():
				s.add(o, "type %s struct, embedded %s", o.Name(), s.describe(f.Type()))
			default:
				s.add(o, "type %s struct, %s %s", o.Name(), f.Name(), s.describe(f.Type()))
			}
		}
		if isPlain && types.Comparable(named) {
			s.add(o, "type %s struct, comparable", o.Name())
		}
	} else {
		s.add(o, "type %s %s", o.Name(), s.describe(named.Underlying()))
	}

	for m := range named.Methods() {
		if isPromised(m) {
			s.add(o, "method (%s) %s%s", s.describe(m.Signature().Recv().Type()), m.Name(), s.signature(m.Signature()))
		}
	}
}

func (s *surface) add(o types.Object, format string, args ...any) {
	line := strings.TrimPrefix(o.Pkg().Path(), module) + ": " + fmt.Sprintf(format, args...)
	s.lines = append(s.lines, line)
	for _, reached := range s.pending {
		s.reached[reached] = line
	}
	s.pending = nil
}

// describe spells a type without aliases and names of parameters, because changing those breaks nobody.
func (s *surface) describe(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if t.Obj().Pkg() == nil {
			return t.Obj().Name()
		}
		s.pending = append(s.pending, t.Obj())
		name := t.Obj().Pkg().Name() + "." + t.Obj().Name()
		if t.TypeArgs().Len() > 0 {
			name += "[" + join(slices.Collect(t.TypeArgs().Types()), s.describe) + "]"
		}
		return name
	case *types.Pointer:
		return "*" + s.describe(t.Elem())
	case *types.Slice:
		return "[]" + s.describe(t.Elem())
	case *types.Map:
		return "map[" + s.describe(t.Key()) + "]" + s.describe(t.Elem())
	case *types.Signature:
		return "func" + s.signature(t)
	case *types.Interface: // all methods share a line, so that a new one changes the line
		method := func(m *types.Func) string { return m.Name() + s.signature(m.Signature()) }
		return "interface { " + join(slices.Collect(t.Methods()), method) + " }"
	case interface{ Elem() types.Type }: // a channel or an array
		return strings.TrimSuffix(fmt.Sprint(t), t.Elem().String()) + s.describe(t.Elem())
	default:
		return t.String()
	}
}

func (s *surface) signature(t *types.Signature) string {
	variable := func(v *types.Var) string {
		if t.Variadic() && v == t.Params().At(t.Params().Len()-1) {
			return "..." + strings.TrimPrefix(s.describe(v.Type()), "[]")
		}
		return s.describe(v.Type())
	}
	text := "(" + join(slices.Collect(t.Params().Variables()), variable) + ")"
	results := join(slices.Collect(t.Results().Variables()), variable)
	if t.Results().Len() > 1 {
		results = "(" + results + ")"
	}
	return strings.TrimSpace(text + " " + results)
}

func join[T any](items []T, describe func(T) string) string {
	var texts []string
	for _, item := range items {
		texts = append(texts, describe(item))
	}
	return strings.Join(texts, ", ")
}

func (s *surface) leaks() (lines []string) {
	for o, line := range s.reached {
		if !s.promised[o] && !stablePackage.MatchString(o.Pkg().Path()) {
			lines = append(lines, fmt.Sprintf("%s reaches %s.%s", line, o.Pkg().Path(), o.Name()))
		}
	}
	return lines
}

// markedRanges returns the positions of the declarations and fields whose comments mark them as experimental.
func markedRanges(p *packages.Package) (ranges [][2]token.Pos) {
	for _, file := range p.Syntax {
		for node, comments := range ast.NewCommentMap(p.Fset, file, file.Comments) {
			isMarked := slices.ContainsFunc(comments, func(c *ast.CommentGroup) bool { return experimentalMark.MatchString(c.Text()) })
			if _, isFile := node.(*ast.File); isMarked && !isFile {
				ranges = append(ranges, [2]token.Pos{node.Pos(), node.End()})
			}
		}
	}
	return ranges
}
