package storage

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialLevel() }

// A primary may know a level before this node does.
func TestDirectoryHasLevelBeforeItsData(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	from, to := open(t, o), open(t, smallOptions(t.TempDir()))
	p := from.CreatePartition(9, lineage)
	entries := puts(1, 2, 10)
	entries[0].Level = partition.FirstLevel
	entries[1].Level = partition.TrialLevel
	for _, e := range entries {
		from.write(9, p, e)
		if got := from.Level(); got != e.Level {
			t.Errorf("after an entry of level %d: got level %d", e.Level, got)
		}
		s, all := chunks(t, from.Engine, 9)
		if copied := receive(t, to.Engine, 9, s, all); copied.Hash() != p.Hash() || to.Level() != e.Level {
			t.Errorf("after a snapshot of level %d: got level %d and hash %x, want hash %x", e.Level, to.Level(), copied.Hash(), p.Hash())
		}
	}
	from.close()
	again := open(t, o)
	if err := again.RaiseLevel(partition.FirstLevel); err != nil || again.Level() != partition.TrialLevel {
		t.Errorf("after a restart: got level %d, %v, want %d", again.Level(), err, partition.TrialLevel)
	}
	again.recovered(9)
}

func TestDirectoryOfOtherLevelIsRejectedUnchanged(t *testing.T) {
	t.Parallel()
	for identity, want := range map[string]string{
		`{"level": 0, "release": "0.1.0"}`:                         "holdfast export",
		`{"level": 1, "release": "0.2.0"}`:                         "holdfast export",
		`{"level": 99, "release": "7.0.0", "unknown_field": true}`: `needs holdfast version "7.0.0"`,
	} {
		o := smallOptions(t.TempDir())
		open(t, o).close()
		if err := os.WriteFile(filepath.Join(o.Dir, storeFile), []byte(identity), 0o600); err != nil {
			t.Fatal(err)
		}
		before := contentsByPath(t, o.Dir)
		if _, err := Open(o); !errors.Is(err, ErrUnsupportedFormat) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want ErrUnsupportedFormat with %q", identity, err, want)
		}
		if !maps.Equal(contentsByPath(t, o.Dir), before) {
			t.Errorf("%s: the directory has changed", identity)
		}
	}
}

func TestDamagedLevelIsCorruption(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	open(t, o).close()
	intact, err := os.ReadFile(filepath.Join(o.Dir, storeFile))
	if err != nil {
		t.Fatal(err)
	}
	damaged := strings.Replace(string(intact), `": 2,`, `": 6,`, 1)
	if _, err := decodeStoreState([]byte(damaged)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("%s: got %v, want ErrCorrupt", damaged, err)
	}
}

func contentsByPath(t *testing.T, dir string) map[string]string {
	t.Helper()
	contents := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			contents[path] = string(readFile(t, path))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return contents
}
