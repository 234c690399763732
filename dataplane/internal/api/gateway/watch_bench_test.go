package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

const (
	benchmarkWatchers = 10_000
	// watchersOf is the environment variable with the address that runWatchers connects to.
	watchersOf = "HOLDFAST_TEST_WATCHERS_OF"
)

// runWatchers is the main function of a process with clients that watch all keys. So they take neither
// memory nor files of the measured process. It exits when its standard input closes.
func runWatchers(address string) {
	var open []net.Conn
	for i := range benchmarkWatchers {
		c, err := net.Dial("tcp", address)
		if err == nil {
			_, err = fmt.Fprintf(c, "GET /v1/watch?prefix= HTTP/1.1\r\nHost: localhost\r\nUser-Agent: benchmark/1.0\r\nAccept: text/event-stream\r\n\r\n")
		}
		in := bufio.NewReaderSize(c, 16)
		for line := ""; err == nil && !strings.HasPrefix(line, "data: "); {
			line, err = in.ReadString('\n')
		}
		if err != nil {
			fmt.Fprintln(os.Stdout, i, err)
			return
		}
		open = append(open, c)
	}

	fmt.Fprintln(os.Stdout, "ready")
	io.Copy(io.Discard, os.Stdin)
	runtime.KeepAlive(open)
}

// BenchmarkIdleWatchers measures the memory of an idle watch over TCP: heap and stacks, without what the
// system needs for the connection.
func BenchmarkIdleWatchers(b *testing.B) {
	g, err := newGateway(testOptions{Backend: newFakeBackend("n2"), Limits: Limits{MaxConnections: benchmarkWatchers * 5 / 4}})
	if err != nil {
		b.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}

	before := usedMemory()
	served := make(chan error, 1)
	go func() { served <- g.server.http.Serve(l) }() // this server has no limit for each address

	clients := exec.Command(os.Args[0])
	clients.Env = append(os.Environ(), watchersOf+"="+l.Addr().String())
	in, err := clients.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := clients.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}

	if err := clients.Start(); err != nil {
		b.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		b.Fatalf("clients: got %q, %v", line, err)
	}

	b.ReportMetric(float64(usedMemory()-before)/benchmarkWatchers, "B/watch")
	in.Close()
	if err := clients.Wait(); err != nil {
		b.Error(err)
	}
	if err := g.Close(); err != nil {
		b.Error(err)
	}
	<-served
}

func usedMemory() uint64 {
	for range 3 { // unused stacks shrink in steps
		runtime.GC()
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}
