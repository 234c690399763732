// Package overlaytest checks that planted bugs still compile. It is separate from package overlay so that the tools
// need not build Go's type checker, which only their tests use.
package overlaytest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// Check reports every mutation whose edits do not fit the sources, change nothing, or do not
// compile. Such a mutation proves nothing. root is the module's root. Packages are checked one
// by one, so Check does not notice that an edit breaks another package.
func Check(root string, mutations []overlay.Mutation) error {
	root, err := filepath.Abs(root)
	if err != nil {
		return fmt.Errorf("check mutations: %w", err)
	}
	c, err := newChecker(root, mutations)
	if err != nil {
		return fmt.Errorf("check mutations: %w", err)
	}
	var errs []error
	for i := range mutations {
		if err := c.check(&mutations[i]); err != nil {
			errs = append(errs, fmt.Errorf("%q: %w", mutations[i].Name, err))
		}
	}
	return errors.Join(errs...)
}

// checker type-checks edited packages. It parses each unchanged file once, and reads the
// imports from the compiler's export data.
type checker struct {
	root     string
	fset     *token.FileSet
	imports  types.Importer
	packages map[string]*sourcePackage // by directory
}

type sourcePackage struct {
	path  string
	files map[string]*ast.File // by absolute name; without files for other systems
}

// listedPackage is a package in the output of go list.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
	DepOnly                 bool
}

func newChecker(root string, mutations []overlay.Mutation) (*checker, error) {
	dirs := map[string]bool{}
	for i := range mutations {
		for _, e := range mutations[i].Edits {
			dirs["./"+filepath.ToSlash(filepath.Dir(e.File))] = true
		}
	}
	args := append([]string{"list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles,DepOnly"}, slices.Sorted(maps.Keys(dirs))...)
	list := exec.Command("go", args...)
	list.Dir = root
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	c := &checker{root: root, fset: token.NewFileSet(), packages: map[string]*sourcePackage{}}
	exports := map[string]string{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		exports[p.ImportPath] = p.Export
		if p.DepOnly {
			continue
		}
		if err := c.parse(&p); err != nil {
			return nil, err
		}
	}
	c.imports = importer.ForCompiler(c.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	return c, nil
}

func (c *checker) parse(p *listedPackage) error {
	s := &sourcePackage{path: p.ImportPath, files: map[string]*ast.File{}}
	for _, name := range p.GoFiles {
		file := filepath.Join(p.Dir, name)
		parsed, err := parser.ParseFile(c.fset, file, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		s.files[file] = parsed
	}
	c.packages[p.Dir] = s
	return nil
}

// check applies a mutation's edits, and type-checks the packages that they change.
func (c *checker) check(m *overlay.Mutation) error {
	edits := slices.Clone(m.Edits)
	for i := range edits {
		if edits[i].Old == edits[i].New {
			return fmt.Errorf("%s: the edit changes nothing", edits[i].File)
		}
		edits[i].File = filepath.Join(c.root, edits[i].File)
	}
	edited, err := overlay.Apply(edits)
	if err != nil {
		return err
	}
	changed := map[string]bool{}
	for file := range edited {
		changed[filepath.Dir(file)] = true
	}
	for dir := range changed {
		if err := c.typeCheck(c.packages[dir], edited); err != nil {
			return err
		}
	}
	return nil
}

// typeCheck type-checks a package with some of its files edited. An edited file for another
// system is only parsed.
func (c *checker) typeCheck(p *sourcePackage, edited map[string]string) error {
	files := maps.Clone(p.files)
	for source, text := range edited {
		parsed, err := parser.ParseFile(c.fset, source, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if _, ok := files[source]; ok {
			files[source] = parsed
		}
	}
	config := types.Config{Importer: c.imports, Sizes: types.SizesFor("gc", runtime.GOARCH)}
	_, err := config.Check(p.path, c.fset, slices.Collect(maps.Values(files)), nil)
	return err
}
