// Package datadir protects the data directory of a server. Before the holdfast command starts a server, it calls
// Prepare, which rejects the directory of another kind of server. Nodes and coordinators, including embedded ones,
// call Restrict when they open their directory. The package also replaces files atomically, creates and syncs
// directories, and adds checksums to small files. It does not lock the directory.
//
// This package is not a supported API: it may change in any release.
package datadir

import (
	"fmt"
	"os"
	"path/filepath"
)

// Kind is a kind of server. Its value is the name of a file that every data directory of that kind
// contains.
type Kind string

// The kinds of servers.
const (
	Node        Kind = "store.json"
	Coordinator Kind = "member.json"
	Dev         Kind = "dev.json"
)

// PermitFile permits a coordinator to bootstrap a cluster. It may be the first file in a data directory.
const PermitFile = "bootstrap"

// owners names the server of each kind in errors.
var owners = map[Kind]string{Node: "a node", Coordinator: "a coordinator", Dev: "holdfast dev"}

// Prepare checks that a directory does not belong to another kind of server. It also sets the umask, so
// that other users cannot read the files that the process creates from then on.
func Prepare(dir string, kind Kind) error {
	setPrivateUmask()
	return checkOwner(dir, kind)
}

// checkOwner returns an error for the directory of another kind of server. A node would mistake such
// a directory for an empty one, and its own disk would count as lost.
func checkOwner(dir string, kind Kind) error {
	if BelongsTo(dir, kind) {
		return nil
	}

	for other, owner := range owners {
		if BelongsTo(dir, other) {
			return fmt.Errorf("data directory %s belongs to %s: it contains %s; "+
				"set --data-dir to this server's own directory or to an empty one", dir, owner, other)
		}
	}
	return nil
}

// BelongsTo reports whether the directory contains the file that identifies a kind of server.
func BelongsTo(dir string, kind Kind) bool {
	_, err := os.Stat(filepath.Join(dir, string(kind)))
	return err == nil
}
