package processtest

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// salvage runs holdfast recover salvage, and returns a file with its standard output.
func salvage(t *testing.T, wantCode int, wantReport string, args ...string) string {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)
	var report strings.Builder
	cmd := exec.CommandContext(t.Context(), binary, append([]string{"recover", "salvage"}, args...)...)
	cmd.Stderr = &report
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != wantCode || !strings.Contains(report.String(), wantReport) {
		t.Fatalf("salvage %q: %v, want exit code %d and %q:\n%s", args, err, wantCode, wantReport, &report)
	}
	path := filepath.Join(t.TempDir(), "export")
	must(t, os.WriteFile(path, out, 0o600))
	return path
}

// Each node's WAL has a damaged record, so no node can start.
func TestSalvageOfDamagedWALs(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 1})
	written := writeKeys(t, c, "key")
	waitForReplicas(t, c)
	salvage(t, 2, "stop its node", c.Nodes[0].Data)

	killAll(t, c.Members()...)
	var dirs []string
	for i, n := range c.Nodes {
		dirs = append(dirs, n.Data)
		segments, err := filepath.Glob(filepath.Join(n.Data, "wal", "*.wal"))
		must(t, err)
		content, err := os.ReadFile(segments[0])
		must(t, err)
		content[bytes.Index(content, []byte("value of "+written[3*i]))] ^= 1
		must(t, os.WriteFile(segments[0], content, 0o600))
	}

	certain := salvage(t, 0, "12 values are certain, 0 uncertain", dirs...)
	uncertain := filepath.Join(t.TempDir(), "uncertain")
	salvage(t, 6, "is not given", dirs[0], "--partition", "0", "--uncertain", uncertain)
	salvage(t, 2, "want a new file", dirs[0], "--uncertain", uncertain)
	salvage(t, 2, "want 0 to 0", dirs[0], "--partition", "1")

	next := start(t, cluster.Options{Nodes: 3, Partitions: 2})
	mustRun(t, next.Nodes, "import", uncertain)
	checkKeys(t, next, written[len(written)-1:])
	mustRun(t, next.Nodes, "import", certain)
	checkKeys(t, next, written)
}
