package redis

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// longPipeline stores a value, and returns numbered commands whose replies are 40 times as large.
func (n *testNode) longPipeline(count int) (commands, replies []byte) {
	value := strings.Repeat("v", 700)
	n.put("a", []byte(value))
	for i := range count {
		commands = fmt.Appendf(commands, "GET a\r\nECHO %06d\r\n", i)
		replies = fmt.Appendf(replies, "$%d\r\n%s\r\n$6\r\n%06d\r\n", len(value), value, i)
	}
	return commands, replies
}

func wantReplies(t *testing.T, r io.Reader, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes and %v, want all %d bytes of the replies in order", n, err, len(want))
	}
}

func TestLongPipelineIsReadAhead(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		commands, replies := n.longPipeline(30_000)
		c := n.dialRaw(StandalonePort)
		_, err := c.Write(commands)
		noError(t, err)
		if got := n.server.requests.RequestMemory.InUse(); got < int64(len(commands)/3) {
			t.Errorf("%d bytes are reserved for a pipeline of %d", got, len(commands))
		}
		wantReplies(t, c, replies)
		n.wantNoMemory()
	})
}

func TestPipelineBeyondBacklogIsClosed(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		var log strings.Builder
		n.server.log = slog.New(slog.NewTextHandler(&log, nil))
		n.put("a", make([]byte, 1000))

		began := time.Now()
		_, err := n.dialRaw(StandalonePort).Write(bytes.Repeat([]byte("GET a\r\n"), 400_000))
		if took := time.Since(began); err == nil || took > 2*deadlockTimeout {
			t.Errorf("got %v after %v, want a closed connection", err, took)
		}
		n.wantNoMemory()
		if !strings.Contains(log.String(), "send shorter pipelines") {
			t.Errorf("the log does not give the reason: %q", log.String())
		}
	})
}

// A client that reads while it sends may send any amount, even if it pauses.
func TestFullBacklogWaitsForPausedClient(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		text := strings.Repeat("v", 1000)
		c := n.dialRaw(StandalonePort)
		go c.Write(bytes.Repeat([]byte("ECHO "+text+"\r\n"), 6000))
		for range 3 {
			<-time.After(3 * time.Second)
			wantReplies(t, c, bytes.Repeat([]byte("$1000\r\n"+text+"\r\n"), 2000))
		}
	})
}

func TestSlowReadersLeaveRequestMemoryToOthers(t *testing.T) {
	t.Parallel()
	options := smallBudgets
	options.Limits.ResponseMemory = 2 * largeSize
	withNode(t, options, func(t *testing.T, n *testNode) {
		n.put("a", make([]byte, 1000))

		var readers []io.Reader
		for range 3 {
			c := n.dialRaw(StandalonePort)
			defer c.Close()
			go c.Write(bytes.Repeat([]byte("GET a\r\n"), 400_000))
			readers = append(readers, c)
		}

		for range 20 {
			<-time.After(200 * time.Millisecond)
			for _, r := range readers {
				_, err := io.CopyN(io.Discard, r, 100_000)
				noError(t, err)
			}
		}

		if got := n.server.backlogBytes.Load(); got > 2*largeSize+3*minChunk {
			t.Errorf("the readers hold %d of %d bytes", got, 8*largeSize)
		}
	})
}

func TestConnectionThatClosesLetsClientFinishSending(t *testing.T) {
	t.Parallel()
	withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
		commands, replies := n.longPipeline(700)
		c := n.dialRaw(StandalonePort)
		_, err := c.Write(append(commands, strings.Repeat("QUIT\r\n", 400_000)...))
		noError(t, err)
		wantReplies(t, c, append(replies, "+OK\r\n"...))
	})
}

// The request memory is that of a node of 2 GiB with certificates, scripts and four executors.
func TestDeletionOfManyKeysFitsChartLimit(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{Limits: request.Limits{RequestMemory: 66 << 20}}, func(t *testing.T, n *testNode) {
		args := []string{"DEL"}
		for i := range 100_000 {
			args = append(args, fmt.Sprint("cache:product:", i))
		}
		if got := n.dial(StandalonePort).do(args...); got.Code() != "" {
			t.Errorf("got %v", got)
		}
	})
}
