// Package installtest tests what users install: the files of make dist, the image, the Compose file, the
// Helm chart and the units. It needs root and Debian, but no container engine: containers and
// machines are processes in namespaces. make install-test and make kubernetes-test run it.
package installtest

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// repository is the absolute path of the repository's root.
var repository string

func TestMain(m *testing.M) {
	if os.Geteuid() != 0 || os.Getpid() != 1 {
		fmt.Fprintln(os.Stderr, "these tests need namespaces of their own: run make install-test as root")
		os.Exit(2)
	}
	repository, _ = filepath.Abs("../../..") // it fails only without a working directory
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(content)
}

// try runs a command, and returns its standard output without spaces at the ends. The error has all output.
func try(cmd *exec.Cmd) (string, error) {
	var out, errOut bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &errOut
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", cmd, err, &out, &errOut)
	}
	return strings.TrimSpace(out.String()), nil
}

// run is try for a command that must succeed.
func run(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := try(cmd)
	check(t, err)
	return out
}

// shell returns a command that runs a script until its first failure. args are $1, $2 and so on.
func shell(script string, args ...string) *exec.Cmd {
	return exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
}

// eventually waits for up to five minutes until condition returns nil.
// It is not transport/waittest, because the main module would raise the versions of compose-go's libraries.
func eventually(t *testing.T, condition func() error) {
	t.Helper()
	deadline := time.Now().Add(5 * time.Minute)
	for err := condition(); err != nil; err = condition() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(250 * time.Millisecond)
	}
}

// succeeds waits until a command succeeds. A command can run only once, so newCommand makes each.
func succeeds(t *testing.T, newCommand func() *exec.Cmd) {
	t.Helper()
	eventually(t, func() error {
		_, err := try(newCommand())
		return err
	})
}

// distFile returns the path of the only file of make dist that matches a pattern.
func distFile(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(repository, "bin/dist", pattern))
	if err != nil || len(paths) != 1 {
		t.Fatalf("bin/dist/%s: got %q, %v; want one file", pattern, paths, err)
	}
	return paths[0]
}

// documented returns the indented block of commands in a document that begins with the given words.
func documented(t *testing.T, document, beginning string) string {
	t.Helper()
	block := regexp.MustCompile(`\n\n {4,}` + regexp.QuoteMeta(beginning) + `.*\n( {4,}.*\n)*`).FindString(readFile(t, repository, "docs/operate", document))
	if block == "" {
		t.Fatalf("%s has no commands that begin with %q", document, beginning)
	}
	return block
}

// walk calls visit for root and everything below it, with paths that are relative to root.
func walk(t *testing.T, root string, visit func(relative string, info fs.FileInfo) error) {
	t.Helper()
	check(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		return visit(relative, info)
	}))
}
