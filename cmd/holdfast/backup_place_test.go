package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

func TestBackupRequiresAKnownPlace(t *testing.T) {
	server := "--server=" + startCluster(t, devcluster.Config{NewRegistry: newRegistry}).Nodes[0].HTTP
	t.Chdir(t.TempDir())
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	run := func(wantCode int, wantText string, args ...string) string {
		t.Helper()
		var out, errOut bytes.Buffer
		code := runCommand(t.Context(), &terminal{out: &out, err: &errOut, args: append([]string{"backup"}, args...)}, nil)
		printed := out.String() + errOut.String()
		if code != wantCode || !strings.Contains(printed, wantText) {
			t.Fatalf("backup %q: got exit code %d, want %d and %q:\n%s", args, code, wantCode, wantText, printed)
		}
		return printed
	}

	// Places that look remote are relative paths. No command creates them.
	for _, place := range []string{"nas:/srv/backups", "backup@nas:holdfast", "~/backups", "shop-backups/production"} {
		absolute := filepath.Join(here, place)
		run(1, absolute, "create", place, server)
		run(exitUsage, absolute, "init", place)
		run(0, absolute, "list", place)
		run(1, absolute, "verify", place)
		run(0, "0 backups deleted", "delete", place)
	}
	if created, err := os.ReadDir(here); err != nil || len(created) > 0 {
		t.Fatalf("the working directory contains %v, %v; want nothing", created, err)
	}

	// An empty mount point stays empty, and the error asks about the mount before it offers a way to continue.
	if err := os.Mkdir("my share", 0o700); err != nil {
		t.Fatal(err)
	}
	share := filepath.Join(here, "my share")
	beforeCommand, _, hasCommand := strings.Cut(run(1, share, "create", share, server), "backup init "+shellword.Quote(share))
	if !hasCommand || !strings.Contains(beforeCommand, "mounted") {
		t.Errorf("got %q, want a question about the mount, and then the quoted command", beforeCommand)
	}
	if created, err := os.ReadDir(share); err != nil || len(created) > 0 {
		t.Fatalf("the mount point contains %v, %v; want nothing", created, err)
	}

	run(0, share+" is ready", "init", "my share")
	run(0, "Backup a", "create", share, "--name=a", server)

	// A URL with backups needs no marker.
	run(0, "first backup in "+filepath.Join(here, "unmarked"), "create", "unmarked", "--name=a", "--initialized=false", server)
	run(0, "Backup b", "create", "unmarked", "--name=b", server)
	run(0, "Backup c", "create", "unmarked", "--name=c", "--initialized", server)

	// What a killed backup has left behind is no backup.
	run(0, "3 backups deleted", "delete", "unmarked", "a", "b", "c")
	if err := os.WriteFile("unmarked/backups/d-ABCDEFGHIJ.pending", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	run(1, "no initialized repository", "create", "unmarked", server)
}

// Root's files would be unreadable for the nodes, whose schedule then cannot delete old backups.
func TestBackupRefusesRepositoryOfAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	server := "--server=" + startCluster(t, devcluster.Config{NewRegistry: newRegistry}).Nodes[0].HTTP
	dir := t.TempDir()
	if code, _, errOut := execute(t, "", "backup", "init", dir); code != exitOK {
		t.Fatalf("backup init: %s", errOut)
	}
	files := func() (paths []string) {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return paths
	}
	const nodeUser = 54321
	before := files()
	for _, path := range before {
		if err := os.Chown(path, nodeUser, nodeUser); err != nil {
			t.Fatal(err)
		}
	}

	for _, args := range [][]string{{"backup", "create", dir, server}, {"backup", "init", dir}} {
		code, _, errOut := execute(t, "", args...)
		if code != exitUsage || !strings.Contains(errOut, "Run the command as 54321") {
			t.Errorf("%q: got exit code %d and %q, want a refusal that names the owner", args, code, errOut)
		}
	}
	if after := files(); !slices.Equal(after, before) {
		t.Errorf("got the files %q, want %q", after, before)
	}
}
