package storage

import (
	"errors"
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
	p, entries := from.CreatePartition(9, lineage), puts(1, 2, 10)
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

func TestDirectoryOfLaterLevelIsRefused(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	open(t, o).close()
	path, later := filepath.Join(o.Dir, storeFile), `{"level": 99, "release": "7.0.0", "unknown_field": true}`
	if err := os.WriteFile(path, []byte(later), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(o); !errors.Is(err, ErrUnsupportedFormat) || !strings.Contains(err.Error(), `needs holdfast version "7.0.0"`) {
		t.Errorf("got %v, want ErrUnsupportedFormat with the version", err)
	}
	if got := string(readFile(t, path)); got != later {
		t.Errorf("got %s in %s, want it unchanged", got, storeFile)
	}
}
