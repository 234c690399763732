package storage

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestPreservedReplicaOutlastsDropAndLimit(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.QuarantineLimit = 1
	f := open(t, o)
	f.write(1, f.CreatePartition(1, 7), put(1, "k", "only in the WAL"))
	waittest.Eventually(t, "the replica is preserved", func() bool { return f.Preserve(1) })
	if err := f.Drop(1); err != nil {
		t.Fatal(err)
	}
	f.close()
	readFile(t, filepath.Join(o.Dir, QuarantineDir, "00001.preserved")) // later releases must know this name

	f = open(t, o)
	files, err := f.QuarantinedFiles()
	if err != nil {
		t.Fatal(err)
	}
	if len(files) != 1 || !files[0].Preserved {
		t.Fatalf("quarantined files %+v, want one preserved file", files)
	}
	if !bytes.Contains(readFile(t, filepath.Join(o.Dir, files[0].Path)), []byte("only in the WAL")) {
		t.Error("the file lacks the last write")
	}

	_, err = f.EmptyQuarantine()
	if left, _ := filepath.Glob(filepath.Join(o.Dir, QuarantineDir, "*")); err != nil || len(left) > 0 {
		t.Errorf("EmptyQuarantine: %v, and it leaves %v", err, left)
	}
}
