//go:build unix

package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesOfAnotherUserAreRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, string(Node)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := CheckUser(dir, Node); err != nil {
		t.Errorf("the owner: got %v, want no error", err)
	}
	if err := checkUser(dir, Node, os.Geteuid()+1); err == nil || !strings.Contains(err.Error(), "as that user") {
		t.Errorf("another user: got %v, want an error", err)
	}
}
