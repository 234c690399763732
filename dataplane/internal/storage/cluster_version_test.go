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

func init() { partition.EnableTrialClusterVersion() }

// A primary may learn of a new cluster version before this node does.
func TestDirectoryHasClusterVersionBeforeItsData(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	from, to := open(t, o), open(t, smallOptions(t.TempDir()))
	p := from.CreatePartition(9, lineage)
	entries := puts(1, 2, 10)
	entries[0].ClusterVersion = partition.FirstClusterVersion
	entries[1].ClusterVersion = partition.TrialClusterVersion

	for _, e := range entries {
		from.write(9, p, e)
		if got := from.ClusterVersion(); got != e.ClusterVersion {
			t.Errorf("after an entry of cluster version %d: got cluster version %d", e.ClusterVersion, got)
		}

		s, all := chunks(t, from.Engine, 9)
		if copied := receive(t, to.Engine, 9, s, all); copied.Hash() != p.Hash() || to.ClusterVersion() != e.ClusterVersion {
			t.Errorf("after a snapshot of cluster version %d: got cluster version %d and hash %x, want hash %x",
				e.ClusterVersion, to.ClusterVersion(), copied.Hash(), p.Hash())
		}
	}

	from.close()
	again := open(t, o)
	if err := again.RaiseClusterVersion(partition.FirstClusterVersion); err != nil || again.ClusterVersion() != partition.TrialClusterVersion {
		t.Errorf("after a restart: got cluster version %d, %v, want %d", again.ClusterVersion(), err, partition.TrialClusterVersion)
	}
	again.recovered(9)
}

func TestDirectoryOfOtherClusterVersionIsRejectedUnchanged(t *testing.T) {
	t.Parallel()
	for identity, want := range map[string]string{
		`{"level": 0, "release": "0.1.0"}`:                                   "withdrawn",
		`{"cluster_version": 99, "release": "7.0.0", "unknown_field": true}`: `needs holdfast release "7.0.0"`,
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

func TestDirectoryOfOldClusterIsRejectedUnchanged(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	open(t, o).close()
	f := open(t, o) // a directory without a cluster has the first cluster version, but is not old
	if err := f.BindCluster("c", partition.Settings{}); err != nil {
		t.Fatal(err)
	}
	f.close()

	f = open(t, o) // nor is that of a node which stopped before it stored the version of its first map
	if err := f.identity.update(func(s *storeState) error {
		s.ClusterVersionMark = partition.ClusterVersion3.Mark()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	f.close()

	before := contentsByPath(t, o.Dir)
	if _, err := Open(o); !errors.Is(err, partition.ErrUpgradeSkipped) {
		t.Errorf("got %v, want ErrUpgradeSkipped", err)
	}
	if !maps.Equal(contentsByPath(t, o.Dir), before) {
		t.Error("the directory has changed")
	}
}

func TestDamagedClusterVersionIsCorruption(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	open(t, o).close()
	intact, err := os.ReadFile(filepath.Join(o.Dir, storeFile))
	if err != nil {
		t.Fatal(err)
	}

	for _, flipped := range []string{`": 0,`, `": 6,`} {
		damaged := strings.Replace(string(intact), `": 2,`, flipped, 1)
		if _, err := decodeStoreState([]byte(damaged)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", damaged, err)
		}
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
