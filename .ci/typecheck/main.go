// Command typecheck type-checks a module for other platforms:
//
//	typecheck -dir .. darwin/arm64 linux/arm64
//	typecheck -dir .. -packages './partition ./transport/...' windows/amd64
//
// It takes seconds where "go vet" takes minutes on a machine with an empty build cache,
// because it compiles nothing: dependencies are read without the bodies of their functions.
package main

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	dir := flag.String("dir", ".", "the module's directory")
	only := flag.String("packages", "", "check only these packages and their imports, without tests")
	flag.Parse()
	root, err := filepath.Abs(*dir)
	if err != nil {
		fatal(err)
	}
	errorCount := 0
	for _, system := range flag.Args() {
		goos, goarch, ok := strings.Cut(system, "/")
		if !ok {
			fatal(fmt.Errorf("%q is not a platform; want GOOS/GOARCH", system))
		}
		n, err := check(root, goos, goarch, strings.Fields(*only))
		if err != nil {
			fatal(err)
		}
		errorCount += n
	}
	if errorCount > 0 {
		os.Exit(1)
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "typecheck:", err)
	os.Exit(2)
}

// check prints the errors in all packages below root for one system, and counts them. With patterns, it checks
// only what an application that imports those packages would compile.
func check(root, goos, goarch string, patterns []string) (errorCount int, err error) {
	config := &packages.Config{
		Mode: packages.NeedName | packages.NeedFiles | packages.NeedCompiledGoFiles | packages.NeedImports |
			packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo | packages.NeedTypesSizes | packages.NeedModule,
		Dir: root, Tests: len(patterns) == 0,
		Env: append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0"),
		ParseFile: func(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
			if strings.HasPrefix(name, root+string(filepath.Separator)) {
				return parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
			}
			f, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
			if f != nil {
				for _, d := range f.Decls {
					if fn, ok := d.(*ast.FuncDecl); ok {
						fn.Body = nil
					}
				}
			}
			return f, err
		},
	}
	if len(patterns) == 0 {
		patterns = []string{"./..."}
	}
	named, err := packages.Load(config, patterns...)
	if err != nil {
		return 0, err
	}

	// Other modules have errors, because their functions were read without bodies.
	var all []*packages.Package
	packages.Visit(named, nil, func(p *packages.Package) {
		if slices.Contains(named, p) || (p.Module != nil && p.Module.Main) {
			all = append(all, p)
		}
	})

	seen := map[string]bool{} // a package and its test variant have most errors in common
	for _, p := range all {
		if strings.HasSuffix(p.ID, ".test") { // the main package that go test generates
			continue
		}
		for _, e := range p.Errors {
			if text := e.Error(); !seen[text] {
				seen[text] = true
				fmt.Printf("%s/%s: %s\n", goos, goarch, text)
			}
		}
	}
	fmt.Printf("%s/%s: %d packages, %d errors\n", goos, goarch, len(all), len(seen))
	if len(all) == 0 {
		return 0, fmt.Errorf("no packages in %s", root)
	}
	return len(seen), nil
}
