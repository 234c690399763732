package network

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newNetwork skips the test without root.
func newNetwork(t *testing.T) *Network {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("network namespaces need root")
	}
	n, err := New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		if out, err := exec.Command("ip", "netns", "list").Output(); err != nil || strings.Contains(string(out), fmt.Sprint(prefix, os.Getpid())) {
			t.Errorf("namespaces after Close: %s, %v; want none", out, err)
		}
	})
	return n
}

// A shell in a namespace sends lines to this process.
func TestNetworkCutsAndDelays(t *testing.T) {
	n := newNetwork(t)
	_, command, err := n.Place("one")
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", n.Host()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	address := l.Addr().(*net.TCPAddr)
	script := fmt.Sprintf("exec 3<>/dev/tcp/%s/%d; for i in 1 2 3; do echo line $i >&3; sleep 0.05; done; cat <&3", address.IP, address.Port)
	shell := exec.Command(command[0], append(command[1:], "bash", "-c", script)...)
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	defer shell.Wait()         //nolint:errcheck // it is killed
	defer shell.Process.Kill() //nolint:errcheck // it may have exited

	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lines := bufio.NewReader(c)
	if line, err := lines.ReadString('\n'); err != nil || line != "line 1\n" {
		t.Fatalf("got %q, %v, want line 1", line, err)
	}

	n.Cut("one", "")
	for err == nil { // packets that were sent before may arrive
		c.SetReadDeadline(time.Now().Add(300 * time.Millisecond)) //nolint:errcheck // then the test hangs
		_, err = lines.ReadString('\n')
	}

	n.HealAll()
	n.Delay("one", "", 20*time.Millisecond)
	c.SetReadDeadline(time.Now().Add(20 * time.Second)) //nolint:errcheck // then the test hangs
	for line := ""; line != "line 3\n"; {
		if line, err = lines.ReadString('\n'); err != nil {
			t.Fatalf("after HealAll: %v", err)
		}
	}
}

func TestMirrorDelaysHandshake(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	n := newNetwork(t)
	mirror, err := n.Mirror(roundTrip, "reno")
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", n.Host()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	began := time.Now()
	c, err := net.DialTimeout("tcp", strings.Replace(l.Addr().String(), n.Host(), mirror, 1), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if took := time.Since(began); took < roundTrip {
		t.Errorf("the handshake took %v, want at least %v", took, roundTrip)
	}
}

func TestLeftoverNamespacesAreRemoved(t *testing.T) {
	newNetwork(t)
	leftover := prefix + "999999999-x"
	if err := ip("netns", "add", leftover); err != nil {
		t.Fatal(err)
	}
	if err := removeLeftovers(); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("ip", "netns", "list").Output(); err != nil || strings.Contains(string(out), leftover) {
		t.Errorf("namespaces: %s, %v; want no %s", out, err, leftover)
	}
}
