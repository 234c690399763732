package main

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay/overlaytest"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
)

func TestLiesMatchTheirFiles(t *testing.T) {
	t.Parallel()
	files := []string{
		"n1/wal/0001.wal", "n1/wal/0001.start", "n1/wal/", "n1/partitions/00042.db", "c1/raft.db",
		"n1/store.json.tmp", "n1/store.json", "n1/", "/",
	}
	want := map[string]string{
		"wal": "n1/wal/0001.wal", "directories": "n1/wal/ n1/ /", "partitions": "n1/partitions/00042.db",
		"raft": "c1/raft.db", "store": "n1/store.json.tmp n1/store.json",
	}

	for _, s := range powerBugs {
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

// The edits quote lines of the sources, which may change. Each edited package must also compile.
func TestBugsCompile(t *testing.T) {
	t.Chdir("../..")
	var edited []overlay.Mutation
	for _, b := range slices.Concat(faultBugs, powerBugs, damageBugs, upgradeBugs, continuousBugs, exampleBugs) {
		edited = append(edited, overlay.Mutation{Name: b.name, Edits: b.edits})
	}
	_, errOwners := overlay.Write(t.TempDir(), recordOwners)
	if err := errors.Join(overlaytest.Check(".", edited), errOwners); err != nil {
		t.Error(err)
	}
}

func TestBugsNameTheirTrials(t *testing.T) {
	t.Parallel()
	for _, b := range faultBugs {
		if kindNamed(b.noticedBy) == nil {
			t.Errorf("%s: %q is no kind of fault", b.name, b.noticedBy)
		}
	}
	for _, b := range exampleBugs {
		if examples[b.noticedBy].prepare == nil {
			t.Errorf("%s: %q is no example", b.name, b.noticedBy)
		}
	}
}

func TestInconclusiveRunIsReported(t *testing.T) {
	t.Parallel()
	c, err := cluster.New(cluster.Options{Binary: "holdfast", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	var r powerLosses
	losses := map[string]powerfs.Loss{"n1": {Bytes: 7, Names: 1}, "c2": {Names: 2}}
	if got, want := r.add(losses, c.Members()), "c2 lost 0 bytes, 2 names; n1 lost 7 bytes, 1 names"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	if err := r.checkEnough(1000); err == nil || !strings.Contains(err.Error(), "no coordinator lost a byte") {
		t.Errorf("without lost bytes of a coordinator: got %v", err)
	}

	r.add(map[string]powerfs.Loss{"c1": {Bytes: 5}}, c.Members())
	if err := r.checkEnough(1000); err != nil {
		t.Errorf("with lost bytes of both: got %v, want nil", err)
	}

	if r.checkEnough(10) == nil {
		t.Error("with 10 acknowledged writes: got nil, want an error")
	}
}
