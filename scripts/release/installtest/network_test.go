package installtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// network is a bridge for 10.0.0.0/24 in a namespace of its own. The test's machine has no route to it.
type network struct {
	namespace string // a file that keeps the bridge's namespace
}

func newNamespace(t *testing.T) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "net")
	run(t, shell(`touch "$1"; unshare --net="$1" ip link set lo up`, file))
	t.Cleanup(func() { check(t, unix.Unmount(file, unix.MNT_DETACH)) })
	return file
}

func newNetwork(t *testing.T) network {
	t.Helper()
	n := network{newNamespace(t)}
	run(t, n.shell(`ip link add hub up type bridge; ip address add 10.0.0.254/24 dev hub`))
	return n
}

// shell returns a script that runs on the bridge's side, as on a container engine's host.
func (n network) shell(script string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=" + n.namespace}, shell(script, args...).Args...)...)
}

func address(host int) string { return fmt.Sprint("10.0.0.", host) }

// process is the first process of a container or machine.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// start runs a script as process 1 of new namespaces, at a host's address. The end of the test kills
// all processes in them. A test that has failed shows their output.
func (n network) start(t *testing.T, host int, script string, args ...string) *process {
	t.Helper()
	own := network{newNamespace(t)}
	run(t, n.shell(`ip link add "host$1" up master hub type veth peer name eth0 netns "$2"`, fmt.Sprint(host), own.namespace))
	run(t, own.shell(`ip address add "$1/24" dev eth0; ip link set eth0 up`, address(host)))

	var log bytes.Buffer
	p := &process{own.shell(script, args...), make(chan struct{})}
	p.cmd.Stdout = &log
	p.cmd.Stderr = &log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS, Unshareflags: unix.CLONE_NEWNS}
	check(t, p.cmd.Start())
	go func() {
		defer close(p.exited)
		_ = p.cmd.Wait() // ProcessState has the result
	}()

	t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // the process may have exited
		<-p.exited
		if t.Failed() {
			t.Logf("output of %s:\n%s", address(host), &log)
		}
	})
	return p
}

// enter returns a command that runs in the process's namespaces and root, with the given flags of nsenter.
func (p *process) enter(flags []string, args ...string) *exec.Cmd {
	all := append([]string{"--all", "--root", "--wd", "--target", fmt.Sprint(p.cmd.Process.Pid)}, flags...)
	return exec.Command("nsenter", append(append(all, "--"), args...)...)
}

// dial connects from the bridge's namespace.
func (n network) dial(to string) (conn net.Conn, err error) {
	namespace, err := os.Open(n.namespace)
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the thread exits with the goroutine
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			dialer := net.Dialer{Timeout: 5 * time.Second, LocalAddr: &net.TCPAddr{Port: nextSourcePort()}}
			conn, err = dialer.Dial("tcp", to)
		}
	}()
	<-done
	return conn, err
}

var dials atomic.Int64

// nextSourcePort cycles through ports below the kernel's ephemeral range. The kernel itself may reuse a port within
// seconds, while conntrack still maps it to a pod that has been deleted since, and no server would see that connection.
func nextSourcePort() int {
	const first, count = 10_000, 20_000
	return first + int(dials.Add(1)%count)
}

// request sends a request for url to the address to, as a published port or a service does. It
// returns the response's body, or an error unless the status is 2xx.
func (n network) request(to, method, url, body string) (string, error) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return n.dial(to) },
	}}
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	return send(&client, request)
}

// send returns the response's body, or an error unless the status is 2xx.
func send(client *http.Client, request *http.Request) (string, error) {
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", request.Method, request.URL, response.Status, content)
	}
	return string(content), err
}

// wantResponse checks that a request succeeds, and that the response's body contains want.
func (n network) wantResponse(t *testing.T, to, method, url, body, want string) {
	t.Helper()
	if got, err := n.request(to, method, url, body); err != nil || !strings.Contains(got, want) {
		t.Fatalf("%s %s: got %q, %v; want %q", method, url, got, err, want)
	}
}
