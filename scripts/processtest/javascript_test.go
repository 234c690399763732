package processtest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const javaScriptClient = "../../dataplane/client/js"

// runNodeTool runs node or npm in a directory. It skips the test if the program is not installed.
func runNodeTool(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skip("needs " + program)
	}
	runTool(t, dir, program, args...)
}

// runTool runs a program in a directory, and fails the test with its output unless it succeeds.
func runTool(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// installWebProject returns a copy of testdata/web with its npm packages. Only nightly tests download packages.
func installWebProject(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/web")))
	runNodeTool(t, dir, "npm", "ci", "--ignore-scripts", "--no-audit", "--prefer-offline")
	return dir
}

func TestJavaScriptClient(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	runNodeTool(t, javaScriptClient, "node", "client.test.js", c.Nodes[0].URL())
}

func TestTypeScriptClients(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	dir := installWebProject(t)
	must(t, os.CopyFS(filepath.Join(dir, "node_modules/@holdfast-io/client"), os.DirFS(javaScriptClient)))
	document, err := filepath.Abs("../../coordinator/ops/openapi/openapi.yaml")
	must(t, err)

	runNodeTool(t, dir, "node", "node_modules/.bin/openapi-ts", "--input", document)
	runNodeTool(t, dir, "node", "node_modules/.bin/openapi-typescript", document, "--output", "schema.d.ts")
	must(t, os.WriteFile(filepath.Join(dir, "guide.ts"), scriptOfGuide(t), 0o600))
	runNodeTool(t, dir, "node", "node_modules/.bin/tsc")

	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	runNodeTool(t, dir, "node", "typed.js", c.Nodes[0].URL())
}

// scriptOfGuide returns the script of the first page in browsers.md that imports holdfast.js, as it would be in a project
// that has installed the package.
func scriptOfGuide(t *testing.T) []byte {
	t.Helper()
	guide, err := os.ReadFile("../../docs/use/browsers.md")
	must(t, err)

	script := regexp.MustCompile(`(?s)import \{ Holdfast \} from "\./holdfast\.js";(.*?)</script>`).FindSubmatch(guide)
	if script == nil {
		t.Fatal("browsers.md has no script that imports holdfast.js")
	}
	return append([]byte(`import { Holdfast } from "@holdfast-io/client";`), script[1]...)
}

func TestJavaScriptClientBacksOff(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	runNodeTool(t, javaScriptClient, "node", "backoff.test.js")
}
