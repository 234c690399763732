package processtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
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

// The examples of javascript.md form one program, which prints what its comments say.
func TestJavaScriptGuideWorks(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("needs npm")
	}
	program := programOfGuide(t)
	var want string
	for _, comment := range regexp.MustCompile(`// prints (.*)`).FindAllStringSubmatch(program, -1) {
		want += strings.ReplaceAll(comment[1], ", ", "\n") + "\n"
	}

	plainAndSecure(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}, func(t *testing.T, c *cluster.Cluster) {
		dir := t.TempDir()
		source, err := filepath.Abs(javaScriptClient)
		must(t, err, os.WriteFile(filepath.Join(dir, "package.json"), []byte("{}"), 0o600))
		runTool(t, dir, "npm", "install", "--install-links", "--offline", "--no-audit", "--cache=cache", source)

		node := c.Nodes[0]
		arguments := fmt.Sprintf("[%q]", node.URL())
		cmd := exec.CommandContext(t.Context(), "node", "--input-type=module")
		if node.ClientCerts != "" {
			token := tokenText.FindString(mustRun(t, c.Nodes, "token", "create", "--role=admin", "--certs-dir", c.ClientCerts))
			arguments += fmt.Sprintf(", { token: () => %q }", token+"\n")
			cmd.Env = append(os.Environ(), "NODE_EXTRA_CA_CERTS="+filepath.Join(node.ClientCerts, "ca.crt"))
		}
		cmd.Dir = dir
		cmd.Stdin = strings.NewReader(regexp.MustCompile(`\["http://.*\]`).ReplaceAllLiteralString(program, arguments))

		if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("got %v and:\n%s\nwant:\n%s", err, out, want)
		}
	})
}

// programOfGuide joins the examples of javascript.md.
func programOfGuide(t *testing.T) (program string) {
	t.Helper()
	guide, err := os.ReadFile("../../docs/use/javascript.md")
	must(t, err)
	for _, block := range codeBlock.FindAllStringSubmatch(string(guide), -1) {
		program += block[2]
	}
	if program == "" {
		t.Fatal("javascript.md has no examples")
	}
	return program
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
	must(t, os.WriteFile(filepath.Join(dir, "program.ts"), []byte(programOfGuide(t)), 0o600))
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
