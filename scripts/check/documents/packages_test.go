package documents

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Each importable package shows on pkg.go.dev on which side of the promise it stands.
const (
	supportedNotice   = "Later releases stay compatible with this package"
	unsupportedNotice = "This package is not a supported API: it may change in any release."
)

func TestPackagesSayWhetherTheyAreSupported(t *testing.T) {
	t.Parallel()
	promises, err := os.ReadFile(filepath.Join(root, "scripts/compatibility/go.txt"))
	if err != nil {
		t.Fatal(err)
	}

	for dir, comment := range importablePackages(t) {
		want := unsupportedNotice
		wrong := supportedNotice
		if strings.Contains("\n"+string(promises), "\n"+dir+": ") {
			want, wrong = wrong, want
		}
		if !strings.Contains(comment, want) || strings.Contains(comment, wrong) {
			t.Errorf("%s: unless the package becomes internal, its comment must say %q, and not %q", dir, want, wrong)
		}
	}
}

// importablePackages returns the comments of the packages that another module can import, by directory.
func importablePackages(t *testing.T) map[string]string {
	t.Helper()
	comments := map[string]string{}
	for _, path := range sourceFiles(t) {
		if filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") || strings.Contains("/"+path, "/internal/") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if file.Name.Name != "main" {
			comments[filepath.Dir(path)] += file.Doc.Text()
		}
	}
	return comments
}

// protocolPackages have the invariants on which acknowledged writes depend.
var protocolPackages = []string{
	"coordinator/core/state",
	"dataplane/internal/replication/replica",
	"dataplane/internal/replication/twophase",
}

func TestProtocolFilesBeginWithTheirInvariants(t *testing.T) {
	t.Parallel()
	paths := sourceFiles(t)
	for _, dir := range protocolPackages {
		files := slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
			return filepath.Dir(path) != dir || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go")
		})
		if len(files) == 0 {
			t.Errorf("%s is listed as a protocol package, but has no Go files", dir)
		}
		for _, path := range files {
			if !hasHeader(t, path) {
				t.Errorf("%s: after the imports, say what the file keeps true and why, in a comment followed by an empty line", path)
			}
		}
	}
}

// hasHeader reports whether a comment that belongs to no declaration follows the imports of a Go file.
func hasHeader(t *testing.T, path string) bool {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}

	importsEnd := file.Name.End()
	for _, declaration := range file.Decls {
		var doc *ast.CommentGroup
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			doc = d.Doc
		case *ast.GenDecl:
			if d.Tok == token.IMPORT {
				importsEnd = d.End()
				continue
			}
			doc = d.Doc
		}
		return slices.ContainsFunc(file.Comments, func(c *ast.CommentGroup) bool {
			return c != doc && c.Pos() > importsEnd && c.End() < declaration.Pos()
		})
	}
	return true // the file declares nothing
}
