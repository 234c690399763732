package coordinator_test

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// The operator who marked a directory with release 0.2.0 relies on a frozen map.
func TestDirectoryMarkedAsRestoredIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		waitSameCluster(t, g)
		g.Stop(g.IDs...)
		path := filepath.Join(g.DataDir("c1"), "member.json")
		marked := markAsRestored(t, path)

		_, err := g.TryStart("c1")
		for _, want := range []string{"marked the directory as restored", "--cluster-id", "holdfast recover map"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got error %v, want one with %q", err, want)
			}
		}
		if after, err := os.ReadFile(path); err != nil || !bytes.Equal(after, marked) {
			t.Errorf("got %s and error %v, want an unchanged file for release 0.2.0", after, err)
		}
	})
}

// markAsRestored changes member.json as release 0.2.0 did, and returns the new content.
func markAsRestored(t *testing.T, path string) []byte {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var record map[string]json.RawMessage
	if err := datadir.DecodeJSON(raw, &record); err != nil {
		t.Fatal(err)
	}
	delete(record, "checksum")
	record["restored"] = json.RawMessage(`{"term": 2, "index": 5}`)
	if raw, err = datadir.EncodeJSON(record); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	return raw
}
