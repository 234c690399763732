package processtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// shownCommand is a command that a document shows, with the output it shows for it.
type shownCommand struct {
	line       int
	text       string
	want       []string
	background bool // it continues while the next commands run
	example    bool // the output differs each time: only success is checked
	eventually bool // the output is this after a few seconds
}

// commandOfFence returns a command without a text, with the marks that follow the language of its block. A block marked
// "background" has a server that keeps running. The output of a block marked "example" differs each time, so only the
// command's success is checked. A block marked "eventually" shows what a command prints once the cluster has noticed a
// change.
func commandOfFence(fence string) shownCommand {
	return shownCommand{
		background: strings.Contains(fence, "background"),
		example:    strings.Contains(fence, "example"),
		eventually: strings.Contains(fence, "eventually"),
	}
}

// pastedBlock matches a fenced block and the block of output that may follow it. Its groups are the fence, the content
// and the output.
var pastedBlock = regexp.MustCompile("(?ms)^```([^\n]*)\n(.*?)^```\n(?:\n```text output\n(.*?)\n```\n)?")

// pastedCommands returns the commands of a document that newcomers paste from GitHub, whose button copies whole blocks.
// Each "sh" block counts as one command unless it is marked "untested". If no output follows it, it must succeed.
func pastedCommands(t *testing.T, path string) (commands []shownCommand) {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	text := string(content)

	for _, block := range pastedBlock.FindAllStringSubmatch(text, -1) {
		c := commandOfFence(block[1])
		c.line = strings.Count(text[:strings.Index(text, block[0])], "\n") + 2
		c.text = strings.TrimSpace(block[2])
		c.want = strings.Split(block[3], "\n")
		c.example = c.example || block[3] == ""

		switch language, marks, _ := strings.Cut(block[1], " "); {
		case language == "sh" && marks != "untested":
			commands = append(commands, c)
		case strings.Contains("\n"+c.text, "\n$ "), marks == "output":
			t.Errorf("%s:%d: want commands without prompts in an sh block, and their output right after it", path, c.line)
		}
	}
	return commands
}

// shownCommands returns the commands of a document's "console" blocks. Lines that begin
// with "$ " are commands, "> " continues one, and the others are output.
func shownCommands(t *testing.T, path string) (commands []shownCommand) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	inBlock := false
	block := shownCommand{}
	indent := "" // a block in a numbered list is indented
	for i, line := range strings.Split(string(text), "\n") {
		if before, _, isFence := strings.Cut(line, "```"); isFence && strings.TrimSpace(before) == "" {
			indent = before
		}
		line = strings.TrimPrefix(line, indent)
		last := len(commands) - 1
		switch {
		case strings.HasPrefix(line, "```"):
			inBlock = !inBlock && strings.HasPrefix(line, "```console")
			block = commandOfFence(line)
		case !inBlock:
		case strings.HasPrefix(line, "$ "):
			command := block
			command.line = i + 1
			command.text = line[2:]
			commands = append(commands, command)
		case strings.HasPrefix(line, "> ") && last >= 0 && len(commands[last].want) == 0:
			commands[last].text += "\n" + line[2:]
		case last >= 0:
			commands[last].want = append(commands[last].want, line)
		}
	}
	return commands
}

// matches reports whether output is what a document shows. "..." stands for any text, and
// on a line of its own for any lines.
func matches(output string, want []string) bool {
	pattern := regexp.QuoteMeta(strings.TrimSpace(strings.Join(want, "\n")))
	pattern = regexp.MustCompile(`\\\.\\\.\\\.\n?`).ReplaceAllLiteralString(pattern, `(?s:.*?)`)
	return regexp.MustCompile(`^` + pattern + `$`).MatchString(strings.TrimSpace(output))
}

// verify returns an error if a command's output is not what the document shows.
func (c shownCommand) verify(output string) error {
	switch {
	case c.example && strings.Contains("\n"+output, "\nexit code "):
		return fmt.Errorf("failed:\n%s", output)
	case !c.example && len(c.want) > 0 && !matches(output, c.want):
		return fmt.Errorf("got:\n%s\nthe document shows:\n%s", output, strings.Join(c.want, "\n"))
	}
	return nil
}

// shell is a bash process that runs commands one after another.
type shell struct {
	t      *testing.T
	stdin  io.Writer
	pipe   *os.File // output reads from this pipe
	output *bufio.Reader
}

func startShell(t *testing.T, dir string) *shell {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command("bash", "--norc")
	cmd.Dir = dir
	cmd.Stdout = w
	cmd.Stderr = w
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what the commands left running
		_ = cmd.Wait()
		_ = r.Close()
		_ = w.Close()
	})
	return &shell{t: t, stdin: stdin, pipe: r, output: bufio.NewReader(r)}
}

// run runs a command and returns its output. It waits until the command has exited. For a server
// it waits until the output is what the document shows.
func (s *shell) run(c shownCommand) string {
	s.t.Helper()
	const mark = "\x04"
	text := c.text + "\nprintf '" + mark + "'\n"
	if c.example {
		text = "{ " + c.text + "\n} || echo 'exit code '$?\nprintf '" + mark + "'\n"
	}
	if c.background {
		text = "{ " + c.text + "; } &\n"
	}

	if _, err := io.WriteString(s.stdin, text); err != nil {
		s.t.Fatal(err)
	}

	var out strings.Builder
	must(s.t, s.pipe.SetReadDeadline(time.Now().Add(3*time.Minute)))
	for {
		b, err := s.output.ReadByte()
		if err != nil {
			s.t.Fatalf("line %d: %s: %v; output so far:\n%s", c.line, c.text, err, out.String())
		}
		if b == mark[0] {
			return out.String()
		}
		out.WriteByte(b)
		if c.background && b == '\n' && matches(out.String(), c.want) {
			return out.String()
		}
	}
}

// Every command of a document works, and prints the output that the document shows.
func TestDocumentedCommandsWork(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}

	pasted := []string{"README.md", "docs/tutorial.md"}
	for _, name := range append(pasted, "docs/operate/security.md", "docs/use/library.md", "docs/use/browsers.md") {
		t.Run(name, func(t *testing.T) {
			for port := 7070; port < 7090; port++ { // the documents name the default ports
				waitForFreePort(t, fmt.Sprintf("127.0.0.1:%d", port))
			}

			read := shownCommands
			if slices.Contains(pasted, name) {
				read = pastedCommands
			}
			commands := read(t, filepath.Join(root, name))
			if len(commands) == 0 {
				t.Fatal("no command found")
			}

			if name == "docs/tutorial.md" { // its reader has just tried the README
				occupyUntilSecondRequest(t, "127.0.0.1:7070")
			}

			s := startShell(t, root)
			for _, c := range commands {
				err := c.verify(s.run(c))
				if err != nil && c.eventually {
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
					err = wait.Until(ctx, "the output is as shown", func(context.Context) error { return c.verify(s.run(c)) })
					cancel()
				}
				if err != nil {
					t.Fatalf("%s:%d: $ %s\n%v", name, c.line, c.text, err)
				}
			}
		})
	}
}

// occupyUntilSecondRequest stands in for a cluster that its user stops only after being told to.
func occupyUntilSecondRequest(t *testing.T, addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", addr)
	must(t, err)

	var requests atomic.Int32
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if requests.Add(1) == 2 {
			_ = listener.Close()
		}
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// waitForFreePort waits until the processes of an earlier document have exited.
func waitForFreePort(t *testing.T, addr string) {
	t.Helper()
	ticks := time.NewTicker(100 * time.Millisecond)
	defer ticks.Stop()
	for attempt := 0; ; attempt++ {
		l, err := net.Listen("tcp", addr)
		if err == nil {
			_ = l.Close()
			return
		}
		if attempt == 100 {
			t.Fatalf("%v: the documents use this port; stop what listens there", err)
		}
		<-ticks.C
	}
}
