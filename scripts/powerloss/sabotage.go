package main

import (
	"context"
	"path"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// sabotage breaks one thing that keeps data durable. A run with it must fail.
type sabotage struct {
	name  string
	lie   func(path string) bool // paths whose fsync has no effect
	edits []overlay.Edit         // changes of the program
	// restore is the value of -restore. The coordinators' map also has the epochs that nodes
	// have adopted. If nodes lose them, it shows only after the map was restored from a backup.
	restore int
}

var sabotages = []sabotage{
	{name: "log", lie: matches("log/*.log")},
	{name: "directories", lie: func(path string) bool { return strings.HasSuffix(path, "/") }},
	// Records of adopted epochs are in the same log as entries, so the program must omit them.
	{name: "epochs", restore: 2, edits: []overlay.Edit{{
		File: "dataplane/storage/group_commit.go",
		Old:  "func (w *logWriter) add(r record) {\n",
		New:  "func (w *logWriter) add(r record) {\n	if r.kind == adoptedRecord {\n		r = record{kind: idleRecord}\n	}\n",
	}}},
	{name: "partitions", lie: matches("partitions/*.db")},
	{name: "raft", lie: matches("raft.db")},
	{name: "store", lie: matches("store.json*")},
}

// matches matches files by their path in a process's data directory.
func matches(pattern string) func(path string) bool {
	return func(full string) bool {
		_, below, _ := strings.Cut(full, "/")
		ok, err := path.Match(pattern, below)
		return ok && err == nil
	}
}

// build builds the program with the edits, if there are any, and sets binary to it. The
// sources do not change.
func (s *sabotage) build(ctx context.Context, dir string, binary *string) error {
	if len(s.edits) == 0 {
		return nil
	}
	*binary = filepath.Join(dir, "holdfast")
	return overlay.Build(ctx, dir, s.edits, "./cmd/holdfast", *binary)
}
