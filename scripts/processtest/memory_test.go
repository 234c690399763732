package processtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const mib = 1 << 20

// Clients send many times more data than a node's memory may hold, and ignore Retry-After.
// Others upload slowly. Every request gets a response, memory stays below 700 MiB, and no
// acknowledged write is lost.
func TestOverloadWithLargeValues(t *testing.T) {
	plainOnly(t)
	c := start(t, cluster.Options{Nodes: 3, NodeFlags: []string{
		"--memtable-size", "32MiB", "--wal-retention", "32MiB", "--request-memory", "32MiB", "--inbox-memory", "16MiB",
	}})

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var sending sync.WaitGroup
	for range 200 {
		conn := dial(t, c.Nodes[1].HTTP)
		sending.Go(func() { uploadSlowly(ctx, conn) })
	}

	o := overload{responses: map[int]int{}, stored: map[string]byte{}}
	transport := &http.Transport{MaxIdleConnsPerHost: 96}
	defer transport.CloseIdleConnections()
	for i := range 96 {
		sending.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				o.put(t, transport, c.Nodes[i%3].HTTP, fmt.Sprintf("overload-%d", i), byte(round))
			}
		})
	}

	highest := int64(0)
	waitUntil(t, 2*time.Minute, "150 values are stored, and 20 are rejected", func() error {
		for _, n := range c.Nodes {
			resident, err := n.Memory()
			must(t, err)
			highest = max(highest, resident)
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.responses[http.StatusCreated]+o.responses[http.StatusNoContent]+o.responses[http.StatusOK] < 150 || o.responses[http.StatusTooManyRequests] < 20 {
			return fmt.Errorf("responses by status: %v", o.responses)
		}
		return nil
	})

	stop()
	sending.Wait()
	t.Logf("responses by status: %v; a node held at most %d MiB", o.responses, highest/mib)
	if highest > 700*mib {
		t.Errorf("a node held %d MiB, want at most 700", highest/mib)
	}

	waitForReplicas(t, c)
	writeAndRead(t, c, "after the overload")
	user := newClient(t, client.Config{}, c.Nodes...)
	for key, fill := range o.stored {
		if v, err := user.Get(t.Context(), key); err != nil || !bytes.Equal(v.Data, bytes.Repeat([]byte{fill}, mib)) {
			t.Errorf("get %s: not the acknowledged value, %v", key, err)
		}
	}
}

// overload counts the responses to large values.
type overload struct {
	mu        sync.Mutex
	responses map[int]int     // by status
	stored    map[string]byte // keys whose last write was acknowledged, with the byte that fills the value
}

func (o *overload) put(t *testing.T, transport *http.Transport, address, key string, fill byte) {
	h := &http.Client{Transport: transport, Timeout: 30 * time.Second}
	request, err := http.NewRequest(http.MethodPut, "http://"+address+"/v1/kv/"+key, bytes.NewReader(bytes.Repeat([]byte{fill}, mib)))
	if err != nil {
		t.Error(err)
		return
	}

	response, err := h.Do(request)
	if err != nil {
		t.Errorf("no response: %v", err)
		return
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.responses[response.StatusCode]++
	switch {
	case err != nil:
		t.Errorf("incomplete response: %v", err)
	case response.StatusCode/100 == 2:
		o.stored[key] = fill
	case response.StatusCode == http.StatusTooManyRequests && response.Header.Get("Retry-After") != "":
	case response.StatusCode == http.StatusServiceUnavailable: // not applied either
	case response.StatusCode == http.StatusGatewayTimeout: // it may be applied: a disk that stalls for a second removes a replica
		delete(o.stored, key)
	default:
		t.Errorf("got %d %s", response.StatusCode, body)
	}
}

// uploadSlowly sends 5 kB a second until ctx is done or the node closes the connection.
func uploadSlowly(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	_, err := io.WriteString(conn, "PUT /v1/kv/slow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 8388608\r\n\r\n")
	for err == nil && wait.Sleep(ctx, 100*time.Millisecond) {
		_, err = conn.Write(make([]byte, 500))
	}
}

// A node reads the memory limit of its cgroup. It does not start if that is too low.
func TestTooLowMemoryLimitIsRejected(t *testing.T) {
	t.Parallel()
	checkMemoryLimitIsRejected(t, 100)
	checkMemoryLimitIsRejected(t, 512, "--cluster-size", "1000")
}

func checkMemoryLimitIsRejected(t *testing.T, limitMiB int64, flags ...string) {
	t.Helper()
	cgroup, err := machine.NewCgroup(limitMiB * mib)
	if errors.Is(err, machine.ErrUnsupported) {
		t.Skip(err)
	}
	must(t, err)
	t.Cleanup(func() { must(t, cgroup.Close()) })

	binary, err := cluster.Binary()
	must(t, err)
	command := append(cgroup.Command(), binary,
		"node", "--id", "n1", "--data-dir", t.TempDir(), "--http-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0", "--coordinators", "127.0.0.1:1")
	command = append(command, flags...)
	out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput()

	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 2 {
		t.Errorf("limit of %d MiB: got %v, want exit code 2: %s", limitMiB, err, out)
	}
	if want := fmt.Sprintf("memory limit of %d MiB", limitMiB); !strings.Contains(string(out), want) {
		t.Errorf("got the output %q, want %q in it", out, want)
	}
}
