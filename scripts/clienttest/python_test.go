package clienttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

const (
	pythonProject = "../../dataplane/client/python"

	// These directories of bin/tools contain the oldest and the newest Python that the client supports.
	oldestPython, newestPython = "python", "python-newest"
)

var installPythons = sync.OnceValues(exec.Command("make", "-C", "../..",
	"bin/tools/"+oldestPython+"/installed", "bin/tools/"+newestPython+"/installed").CombinedOutput)

// python returns a command that runs a module, and finds the client in its directory.
func python(t *testing.T, version string, moduleAndArgs ...string) []string {
	t.Helper()
	if _, err := exec.LookPath("micromamba"); err != nil {
		t.Skip("needs micromamba")
	}
	if out, err := installPythons(); err != nil {
		t.Fatalf("install Python: %v\n%s", err, out)
	}

	project, err := filepath.Abs(pythonProject)
	must(t, err)
	interpreter := filepath.Join("../../bin/tools", version, "bin/python")
	return append([]string{"env", "PYTHONPATH=" + project, interpreter, "-m"}, moduleAndArgs...)
}

// The tests in the client's directory cover what only Python has, such as forks, and the examples of its page.
func TestPython(t *testing.T) {
	t.Parallel()

	// Beside the large values of these tests, a scenario's resumed watch may get a resync.
	own := &sharedCluster{isSecure: true}
	t.Cleanup(func() { must(t, own.close()) })

	for _, version := range []string{oldestPython, newestPython} {
		t.Run(version, func(t *testing.T) { // both runs use the keys of the examples, so they are not parallel
			args := python(t, version, "pytest", pythonProject+"/tests/cluster")
			c := own.get(t)
			tokenFile := filepath.Join(t.TempDir(), "token")
			must(t, os.WriteFile(tokenFile, []byte(createToken(t, c, "1h")), 0o600))

			cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
			cmd.Env = append(os.Environ(),
				nodesVariable+"="+strings.Join(urlsOf(c), ","),
				caVariable+"="+filepath.Join(c.ClientCerts, "ca.crt"),
				tokenFileVariable+"="+tokenFile)
			cmd.Stdout = t.Output()
			cmd.Stderr = cmd.Stdout
			must(t, cmd.Run())
		})
	}
}
