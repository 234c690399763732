package ownerlog

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestCheckFindsOverlaps(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		all            []Ownership
		gaps, overlaps int
	}{
		"one after the other":              {[]Ownership{{1, 10, 100, 200}, {1, 11, 201, 300}}, 1, 0},
		"other partitions":                 {[]Ownership{{1, 10, 100, 200}, {2, 9, 150, 300}}, 0, 0},
		"a later owner begins too early":   {[]Ownership{{1, 10, 100, 200}, {1, 11, 199, 300}}, 0, 1},
		"a lower token comes later":        {[]Ownership{{1, 10, 201, 300}, {1, 11, 100, 200}}, 0, 1},
		"an early owner is valid for long": {[]Ownership{{1, 10, 100, 900}, {1, 11, 150, 200}, {1, 12, 300, 400}}, 0, 2},
		"an owner ended at once":           {[]Ownership{{1, 10, 100, 200}, {1, 11, 250, 0}, {1, 12, 240, 400}}, 1, 0},
	} {
		gaps, overlaps := Check(test.all)
		if len(gaps) != test.gaps || len(overlaps) != test.overlaps {
			t.Errorf("%s: got gaps %v and overlaps %v, want %d and %d", name, gaps, overlaps, test.gaps, test.overlaps)
		}
	}
}

func TestReadSortsRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"3-20": "  5   9\n", "3-7": " 1  2\n", "0-9": " 4  0\n", "1-1": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	all, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	want := []Ownership{{0, 9, 4, 0}, {3, 7, 1, 2}, {3, 20, 5, 9 * time.Nanosecond}}
	if len(all) != len(want) {
		t.Fatalf("got %v, want %v", all, want)
	}
	for i := range want {
		if all[i] != want[i] {
			t.Errorf("got %v, want %v", all[i], want[i])
		}
	}
}
