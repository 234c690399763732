package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// watchedOutput closes shown when a text has been printed.
type watchedOutput struct {
	mu    sync.Mutex
	text  bytes.Buffer
	until string
	shown chan struct{}
}

func (s *watchedOutput) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text.Write(b)
	if s.until != "" && strings.Contains(s.text.String(), s.until) {
		s.until = ""
		close(s.shown)
	}
	return len(b), nil
}

// freePorts returns the first of 20 free ports in a row. They are below the range that systems use for
// outgoing connections.
func freePorts(t *testing.T) (first int) {
	t.Helper()
	for range 200 {
		first = 10000 + rand.IntN(20000)
		free := true
		for port := first; port < first+20 && free; port++ {
			l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
			if free = err == nil; free {
				l.Close()
			}
		}
		if free {
			return first
		}
	}
	t.Fatal("no 20 free ports in a row")
	return 0
}

func TestDevClusterKeepsDataInItsDirectory(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	taken, err := net.Listen("tcp", "127.0.0.1:0") // a Redis server has the first port
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	c := &devCommand{Nodes: 1, DataDir: directory(dir), Port: freePorts(t), RedisPort: taken.Addr().(*net.TCPAddr).Port}

	var redisPort string
	start := func() (server string, stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		out := &watchedOutput{until: "Press Ctrl-C to stop.", shown: make(chan struct{})}
		exited := make(chan error, 1)
		go func() { exited <- c.Run(ctx, &terminal{out: out, err: &bytes.Buffer{}}) }()
		select {
		case <-out.shown:
		case err := <-exited:
			t.Fatalf("the cluster exited: %v", err)
		}

		url := regexp.MustCompile(`n1 +(https?://\S+)`).FindStringSubmatch(out.text.String())
		redisPort = regexp.MustCompile(`redis-cli .*-p (\d+)`).FindStringSubmatch(out.text.String())[1]
		return url[1], func() {
			cancel()
			if err := <-exited; err != nil {
				t.Errorf("stop: %v", err)
			}
		}
	}

	overTCP := func(args ...string) (code int, out, errOut string) {
		var o, e bytes.Buffer
		return run(append(args, "--timeout", "1m"), http.NoBody, &o, &e), o.String(), e.String()
	}

	server, stop := start()
	if code, _, errOut := overTCP("put", "flushed", "v", "--server", server); code != 0 {
		t.Errorf("put: got exit code %d, want 0: %s", code, errOut)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	// On a busy machine, an election can begin at any time.
	err = wait.Until(ctx, "the cluster is healthy", func(context.Context) error {
		if code, out, _ := overTCP("status", "--server", server); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}

	conn, err := redistest.Dial(t.Context(), "127.0.0.1:"+redisPort)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := conn.Do("PING"); err != nil || got.String() != "+PONG" {
		t.Errorf("PING: got %v, %v", got, err)
	}
	if got, err := conn.Do("FLUSHDB"); err != nil || got.String() != "+OK" {
		t.Errorf("FLUSHDB: got %v, %v", got, err)
	}
	// The coordinators know the cluster port.
	if got, err := conn.Do("CLUSTER", "SLOTS"); err != nil || !strings.Contains(got.Text, "cluster port, 127.0.0.1:") {
		t.Errorf("CLUSTER SLOTS: got %v, %v, want the address of the cluster port", got, err)
	}
	conn.Close()

	if code, _, errOut := overTCP("put", "k", "kept", "--server", server); code != 0 {
		t.Errorf("put: got exit code %d, want 0: %s", code, errOut)
	}
	stop()

	// The cluster restarts with certificates, and still has its data.
	c.Secure = true
	server, stop = start()
	if code, out, errOut := overTCP("get", "k", "--server", server, "--certs-dir", filepath.Join(dir, "certs", "client")); code != 0 || out != "kept" {
		t.Errorf("get: got exit code %d and %q, want 0 and %q: %s", code, out, "kept", errOut)
	}
	stop()

	checkPermissions(t, dir)
	c.Nodes = 2
	if err := c.Run(t.Context(), &terminal{out: &bytes.Buffer{}}); exitCodeOf(err) != exitUsage {
		t.Errorf("other number of nodes: got %v, want a usage error", err)
	}
}

// checkPermissions checks that other users cannot read the files of a cluster.
func checkPermissions(t *testing.T, dir string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Stat(path)
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: got mode %v, want no permissions for others", path, info.Mode())
		}
		files++
		return err
	})
	if err != nil || files < 10 {
		t.Errorf("got %d files, %v, want at least 10", files, err)
	}
}

func TestSignalStopsDevWhileItStarts(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	c := &devCommand{Nodes: 3, Port: freePorts(t)}
	if err := c.Run(ctx, &terminal{out: &bytes.Buffer{}, err: &bytes.Buffer{}}); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want nil or %v", err, context.DeadlineExceeded)
	}
}

func TestDevClusterAcceptsSignedTokens(t *testing.T) {
	t.Parallel()
	c := &devCommand{Nodes: 1, DataDir: directory(t.TempDir()), Port: freePorts(t), RedisPort: freePorts(t), SignedTokens: true}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	guide := &watchedOutput{until: "Press Ctrl-C to stop.", shown: make(chan struct{})}
	exited := make(chan error, 1)
	go func() { exited <- c.Run(ctx, &terminal{out: guide, err: &bytes.Buffer{}}) }()
	select {
	case <-guide.shown:
		t.Cleanup(func() { <-exited })
	case err := <-exited:
		t.Fatalf("the cluster exited: %v", err)
	}

	find := func(pattern string) string {
		return regexp.MustCompile(pattern).FindStringSubmatch(guide.text.String())[1]
	}

	var out bytes.Buffer
	if code := run(strings.Fields(find(`holdfast (token sign .*)\)`)), http.NoBody, &out, &out); code != 0 {
		t.Fatalf("token sign: got exit code %d: %s", code, &out)
	}
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, out.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	flags := []string{"--server", find(`n1 +(\S+)`), "--certs-dir", find(`CERTS_DIR=(\S+)`), "--token-file", tokenFile, "--timeout=1m"}
	for key, want := range map[string]bool{"users/{ada}/note": true, "users/{bob}/note": false} {
		out.Reset()
		if code := run(append([]string{"put", key, "v"}, flags...), http.NoBody, &out, &out); (code == 0) != want {
			t.Errorf("put %s: got exit code %d, want success: %t: %s", key, code, want, &out)
		}
	}
}

func TestDevRejectsInvalidListenAddress(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"0.0.0.0:7070":   "without a port",
		":7070":          "without a port",
		"[::]:7070":      "without a port",
		"http://0.0.0.0": "IP address or host name",
		"224.0.0.1":      "of this machine",
		"no such name":   "of this machine",
	} {
		var out bytes.Buffer
		code := run([]string{"dev", "--listen", value}, http.NoBody, &out, &out)
		if code != 2 || !strings.Contains(out.String(), want) {
			t.Errorf("%s: got exit code %d and %q, want 2 and %q", value, code, &out, want)
		}
	}
}
