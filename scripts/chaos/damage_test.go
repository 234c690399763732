package main

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func sampleImage(text string) image {
	content := append([]byte(strings.Repeat(text, 5000)), make([]byte, 20000)...)
	return image{"wal/0009.wal": content, "wal/000a.wal": content, "partitions/00001.db": content, "new-file": content, "lock": nil}
}

func TestEachDamageChangesTheDisk(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 1))
	intact := sampleImage("b")
	seen := map[string]bool{}

	for range 2000 {
		d, files, err := drawDamage(random, &cluster.Member{Node: true}, intact, []image{sampleImage("a")}, "")
		if err != nil {
			t.Fatal(err)
		}
		if d.kind == walTail && d.mode == flippedBit && bytes.Equal(files["wal/000a.wal"][4900:5000], intact["wal/000a.wal"][4900:5000]) {
			t.Fatalf("%+v: the end of the WAL is intact", d)
		}

		name := d.kind + ", " + string(d.mode)
		if seen[name] {
			continue
		}
		seen[name] = true

		dir := t.TempDir()
		if err := errors.Join(intact.write(dir, nil), files.write(dir, intact), os.MkdirAll(dir, 0o700)); err != nil {
			t.Fatal(err)
		}
		got, err := readImage(dir)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !maps.EqualFunc(got, files, bytes.Equal) {
			t.Errorf("%s: the directory differs from the damaged image, want the same files", name)
		}
		if maps.EqualFunc(got, intact, bytes.Equal) {
			t.Errorf("%s: the directory equals the intact image, want the damage", name)
		}
	}

	// Four kinds have all five damage modes, the directory has two, and the empty file one.
	if len(seen) != 4*5+2+1 {
		t.Errorf("got %d combinations, want 23: %v", len(seen), seen)
	}
}

func TestOnlyDamagedNodesMayLogCorruption(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := (image{"logs/n1.log": []byte(corruptText)}).write(dir, nil); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]error{"n1": nil, "n2": errViolation} {
		damaged := &cluster.Member{Process: &cluster.Process{Log: filepath.Join(dir, "logs", name+".log")}}
		if got := checkLogs(dir, damaged); !errors.Is(got, want) {
			t.Errorf("%s is damaged: got %v, want %v", name, got, want)
		}
	}
}

func TestOneFailedTrialFailsTheRun(t *testing.T) {
	t.Parallel()
	var r damageReport
	r.add(io.Discard, &damageTest{}, "", errors.New("no free port"))
	if err := r.verdict(); !errors.As(err, new(cli.Inconclusive)) {
		t.Errorf("after an incomplete trial: got %v, want an inconclusive run", err)
	}
	r.add(io.Discard, &damageTest{}, "", violation("a write is lost"))
	r.add(io.Discard, &damageTest{}, "", nil)
	if err := r.verdict(); !errors.Is(err, errViolation) {
		t.Errorf("after a lost write: got %v, want a violation", err)
	}
}
