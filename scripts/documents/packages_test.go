package documents

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// supportedPackages are the Go API for applications.
var supportedPackages = []string{
	"coordinator",
	"coordinator/cluster",
	"coordinator/cluster/boltstorage",
	"coordinator/cluster/memstorage",
	"coordinator/coordinatortest",
	"coordinator/ops/adminjson",
	"dataplane",
	"dataplane/admin",
	"dataplane/client",
	"dataplane/client/lock",
	"partition",
	"partition/mapjson",
	"transport",
	"transport/certs",
	"transport/memnet",
}

// unsupportedNotice is in the package comment of every other importable package.
const unsupportedNotice = "This package is not a supported API: it may change in any release."

func TestUnsupportedPackagesSaySo(t *testing.T) {
	t.Parallel()
	comments := importablePackages(t)
	for _, dir := range supportedPackages {
		if _, ok := comments[dir]; !ok {
			t.Errorf("%s is listed as supported, but is not an importable package", dir)
		}
	}

	for dir, comment := range comments {
		supported := slices.Contains(supportedPackages, dir)
		hasNotice := strings.Contains(comment, unsupportedNotice)
		if supported && hasNotice {
			t.Errorf("%s is supported, but its package comment says %q", dir, unsupportedNotice)
		}
		if !supported && !hasNotice {
			t.Errorf("%s: make the package internal, or add %q to its package comment", dir, unsupportedNotice)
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
