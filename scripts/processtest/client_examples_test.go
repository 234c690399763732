package processtest

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// documentedNode is the node that the documents name.
const documentedNode = "127.0.0.1:7070"

// startClientShell starts a shell whose holdfast commands go to a server.
func startClientShell(t *testing.T, server string) *shell {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)
	s := startShell(t, t.TempDir())
	s.run(shownCommand{text: "export HOLDFAST_SERVER=" + server + "; holdfast() { '" + binary + "' \"$@\"; }"})
	return s
}

// The commands of these documents work, and print what is shown.
func TestDocumentedRequestsWork(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})

	for _, name := range []string{"clients.md", "recipes.md"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startClientShell(t, c.Nodes[0].HTTP)
			commands := shownCommands(t, filepath.Join("../../docs/use", name))
			if len(commands) < 10 {
				t.Fatalf("found only %d commands", len(commands))
			}

			for _, command := range commands {
				command.text = strings.ReplaceAll(command.text, documentedNode, c.Nodes[0].HTTP)
				if err := command.verify(s.run(command)); err != nil {
					t.Fatalf("%s:%d: $ %s\n%v", name, command.line, command.text, err)
				}
			}
		})
	}
}

// codeBlock is a block of a document with the name of its language.
var codeBlock = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```")

// The examples of clients.md run, and print what is shown. Languages that this machine lacks are skipped.
func TestDocumentedExamplesWork(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	document, err := os.ReadFile("../../docs/use/clients.md")
	must(t, err)
	examples := map[string]string{}
	for _, block := range codeBlock.FindAllStringSubmatch(string(document), -1) {
		examples[block[1]] = block[2]
	}

	c := start(t, cluster.Options{Nodes: 3})
	python := "python3"
	if exec.Command(python, "-c", "import requests").Run() != nil {
		python = "/usr/bin/python3" // Debian's packages are for this one
	}

	for _, language := range []struct {
		name, file    string
		run, isUsable []string
	}{
		{"python", "example.py", []string{python}, []string{python, "-c", "import requests"}},
		{"javascript", "example.mjs", []string{"node"}, []string{"node", "-e", "fetch"}},
		{"java", "Holdfast.java", []string{"java"}, []string{"javac", "--version"}},
		{"go", "example.go", []string{"go", "run"}, []string{"go", "version"}},
	} {
		t.Run(language.name, func(t *testing.T) {
			example := examples[language.name]
			if !strings.Contains(example, documentedNode) {
				t.Fatalf("clients.md has no example for %s", documentedNode)
			}
			if out, err := exec.Command(language.isUsable[0], language.isUsable[1:]...).CombinedOutput(); err != nil {
				t.Skipf("%s: %v %s", strings.Join(language.isUsable, " "), err, out)
			}

			file := filepath.Join(t.TempDir(), language.file)
			must(t, os.WriteFile(file, []byte(strings.ReplaceAll(example, documentedNode, c.Nodes[0].HTTP)), 0o600))
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			command := exec.CommandContext(ctx, language.run[0], append(language.run[1:], file)...)
			var errors bytes.Buffer
			command.Stderr = &errors
			out, err := command.Output()
			if err != nil || string(out) != examples["text"] {
				t.Errorf("got %v %s and:\n%s\nwant:\n%s", err, errors.String(), out, examples["text"])
			}
		})
	}
}
