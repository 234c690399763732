package processtest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A valid document does not guarantee a usable client, because each generator makes its own assumptions. This test
// runs the client of oapi-codegen, and TestTypeScriptClients those of two generators for TypeScript.
func TestGeneratedGoClient(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/goclient")))
	must(t, os.WriteFile(filepath.Join(dir, "openapi.yaml"), openapi.Document, 0o600))

	runTool(t, dir, "go", "tool", "oapi-codegen", "-generate", "types,client", "-package", "api", "-o", "api/api.go", "openapi.yaml")
	runTool(t, dir, "go", "test", "-c", "-o", "client.test")

	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	runTool(t, dir, "./client.test", "-node", c.Nodes[0].URL(), "-coordinator", c.Coordinators[0].URL())
}
