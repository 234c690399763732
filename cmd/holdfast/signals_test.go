package main

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// runAsHoldfast is an environment variable that makes the test binary run as holdfast.
const runAsHoldfast = "HOLDFAST_TEST_AS_HOLDFAST"

// startHoldfast starts the binary as a process, and kills it after a minute.
func startHoldfast(t *testing.T, args ...string) (process *exec.Cmd, out, errOut io.ReadCloser) {
	t.Helper()
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // under nohup, the child would otherwise inherit an ignored SIGHUP
	t.Cleanup(func() { signal.Stop(hangups) })

	process = exec.CommandContext(t.Context(), os.Args[0], args...)
	process.Env = append(os.Environ(), runAsHoldfast+"=1", "XDG_CONFIG_HOME="+t.TempDir(), "TMPDIR="+t.TempDir())
	out, err := process.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if errOut, err = process.StderrPipe(); err != nil {
		t.Fatal(err)
	}

	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(time.Minute, func() { _ = process.Process.Kill() })
	t.Cleanup(func() {
		timer.Stop()
		_ = process.Process.Kill() // it is still running if the test failed
		_ = process.Wait()
	})
	return process, out, errOut
}

// readUntil reads lines until one contains the text.
func readUntil(t *testing.T, from io.Reader, text string) {
	t.Helper()
	var all strings.Builder
	for lines := bufio.NewScanner(from); lines.Scan(); {
		all.WriteString(lines.Text() + "\n")
		if strings.Contains(lines.Text(), text) {
			return
		}
	}
	t.Fatalf("got output\n%s\nwant %q in it", all.String(), text)
}

// A server continues after SIGHUP, and after the reader of its log has exited. SIGHUP reloads the log
// level.
func TestServerOutlivesItsTerminal(t *testing.T) {
	t.Parallel()
	port := freePorts(t)
	address := "127.0.0.1:" + strconv.Itoa(port)
	peer := "127.0.0.1:" + strconv.Itoa(port+1)
	config := writeConfig(t, "log-level: info\n")
	dir := filepath.Join(t.TempDir(), "c1")
	if code, _, errOut := execute(t, "", "coordinators", "bootstrap", "--data-dir", dir); code != 0 {
		t.Fatal(errOut)
	}

	server, _, errOut := startHoldfast(t, "coordinator", "--id", "c1", "--data-dir", dir,
		"--http-addr", address, "--peer-addr", peer, "--initial-cluster", "c1="+peer, "--config", config)
	readUntil(t, errOut, "leadership changed")

	if err := os.WriteFile(config, []byte("log-level: debug\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	hangUp := func() {
		if err := server.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	hangUp()
	readUntil(t, errOut, "level=DEBUG")

	_ = errOut.Close()
	hangUp() // the server logs a line without a reader
	for range 3 {
		response, err := http.Get("http://" + address + "/livez") //nolint:forbidigo // startHoldfast kills a process that hangs
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
	}

	if err := server.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := server.Wait(); err != nil {
		t.Error(err)
	}
}

func TestDevDeletesItsDirectoryWhenItsTerminalCloses(t *testing.T) {
	t.Parallel()
	dev, out, errOut := startHoldfast(t, "dev", "--nodes", "1", "--redis-port", "0", "--port", strconv.Itoa(freePorts(t)))
	readUntil(t, out, "Press Ctrl-C to stop.")

	_ = out.Close()
	_ = errOut.Close()
	if err := dev.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := dev.Wait(); err != nil {
		t.Error(err)
	}

	parent := strings.TrimPrefix(dev.Env[len(dev.Env)-1], "TMPDIR=")
	if left, err := os.ReadDir(parent); len(left) > 0 || err != nil {
		t.Errorf("got %v, %v, want no files left", left, err)
	}
}
