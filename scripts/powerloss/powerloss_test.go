package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
)

func TestSabotagesMatchTheirFiles(t *testing.T) {
	t.Parallel()
	files := []string{"n1/log/0001.log", "n1/log/0001.start", "n1/log/", "n1/partitions/00042.db", "c1/raft.db", "n1/store.json.tmp", "n1/store.json", "n1/", "/"}
	want := map[string]string{
		"log": "n1/log/0001.log", "directories": "n1/log/ n1/ /", "partitions": "n1/partitions/00042.db",
		"raft": "c1/raft.db", "store": "n1/store.json.tmp n1/store.json",
	}
	for _, s := range sabotages {
		var got []string
		for _, file := range files {
			if s.lie != nil && s.lie(file) {
				got = append(got, file)
			}
		}
		if strings.Join(got, " ") != want[s.name] {
			t.Errorf("%s: got %q, want %s", s.name, got, want[s.name])
		}
	}
}

// The edits must fit the sources, and the result must compile.
func TestSabotageEditsCompile(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sabotages {
		for _, e := range s.edits {
			e.File = filepath.Join(root, e.File)
			edited, err := overlay.Write(t.TempDir(), []overlay.Edit{e})
			if err != nil {
				t.Fatalf("%s: %v", s.name, err)
			}
			build := exec.Command("go", "build", "-overlay", edited, "./"+filepath.Dir(e.File[len(root)+1:]))
			build.Dir = root
			if out, err := build.CombinedOutput(); err != nil {
				t.Errorf("%s: %v\n%s", s.name, err, out)
			}
		}
	}
}

func TestVoidRunIsReported(t *testing.T) {
	t.Parallel()
	c, err := cluster.New(cluster.Options{Binary: "holdfast", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	r := results{acknowledged: 1000}
	if got, want := r.add(map[string]powerfs.Loss{"n1": {Bytes: 7, Names: 1}, "c2": {Names: 2}}, c), "c2 lost 0 bytes, 2 names; n1 lost 7 bytes, 1 names"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := r.isVoid(); err == nil || !strings.Contains(err.Error(), "no coordinator lost a byte") {
		t.Errorf("without lost bytes of a coordinator: got %v", err)
	}
	r.add(map[string]powerfs.Loss{"c1": {Bytes: 5}}, c)
	if err := r.isVoid(); err != nil {
		t.Errorf("with lost bytes of both: got %v, want nil", err)
	}
	if r.acknowledged = 10; r.isVoid() == nil {
		t.Error("with 10 acknowledged writes: got nil, want an error")
	}
}
