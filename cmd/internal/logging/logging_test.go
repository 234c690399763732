package logging

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// safeBuffer is a buffer that can be read during writes.
type safeBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
	err    error // the result of the next writes
}

func (t *safeBuffer) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err != nil {
		return 0, t.err
	}
	return t.buffer.Write(b)
}

func (t *safeBuffer) setError(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
}

func (t *safeBuffer) lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Split(strings.TrimSuffix(t.buffer.String(), "\n"), "\n")
}

// A dead coordinator causes the same records for hours, which differ only in a duration.
func TestRepeatedRecordsAreSummarized(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		out := &safeBuffer{}
		log := New(out, slog.LevelInfo, false)
		for i := range 310 {
			for _, peer := range []string{"c2", "c3"} {
				log.Warn("failed to heartbeat to", "peer", peer, "backoff", time.Duration(i), "err", errors.New("timeout"))
			}
			time.Sleep(time.Minute / 310) //nolint:forbidigo // the bubble's clock
		}
		log.Close()

		lines := out.lines()
		if len(lines) != 2*7 {
			t.Fatalf("got %d lines, want %d:\n%s", len(lines), 2*7, strings.Join(lines, "\n"))
		}
		for _, want := range []string{"peer=c", "err=timeout records="} {
			if !strings.Contains(lines[2], want) {
				t.Errorf("got the summary %q, want %q in it", lines[2], want)
			}
		}
	})
}

func TestRecordsOfManyPartitionsBecomeOneLine(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		out := &safeBuffer{}
		log := New(out, slog.LevelInfo, false)
		for i := range 256 {
			log.Info("partition changed", "partition", fmt.Sprintf("partition-%d", i), "epoch", i%7, "node", "n2", "replicas", []string{"n1", "n2"})
		}
		log.Info("partition changed", "partition", "partition-5", "epoch", 3, "node", "n3")
		time.Sleep(2 * partitionDelay) //nolint:forbidigo // the bubble's clock

		all := strings.Join(out.lines(), "\n")
		if n := len(out.lines()); n != 2 {
			t.Errorf("got %d lines, want 2:\n%s", n, all)
		}
		for _, want := range []string{
			`node=n2 replicas="[n1 n2]" partitions=256 list="partition-0 partition-1 partition-2 `,
			"partition=partition-5 epoch=3 node=n3\n",
		} {
			if !strings.Contains(all+"\n", want) {
				t.Errorf("got\n%s\nwant %q in it", all, want)
			}
		}
		log.Close()
	})
}

func TestSummaryOfCopiesKeepsSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		out := &safeBuffer{}
		log := New(out, slog.LevelInfo, false)
		for i := range 64 {
			log.Info("copying replica", "partition", fmt.Sprintf("partition-%d", i), "source", fmt.Sprintf("n%d", i%2))
		}
		log.Close()
		if all := strings.Join(out.lines(), "\n"); len(out.lines()) != 2 || !strings.Contains(all, "source=n1 partitions=32") {
			t.Errorf("got\n%s\nwant one summary for each source", all)
		}
	})
}

func TestDebugWritesEveryRecord(t *testing.T) {
	t.Parallel()
	out := &safeBuffer{}
	log := New(out, slog.LevelInfo, true)
	log.Level.Set(slog.LevelDebug)
	for range 3 {
		log.Info("partition changed", "partition", "partition-1")
	}
	log.Close()
	if len(out.lines()) != 3 {
		t.Errorf("got %q, want 3 lines", out.lines())
	}
}

func TestRecordAfterPauseIsWrittenAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		out := &safeBuffer{}
		log := New(out, slog.LevelInfo, false)
		for i := range 3 {
			log.Info("leadership changed")
			synctest.Wait()
			if n := len(out.lines()); n != i+1 {
				t.Errorf("got %d lines, want %d", n, i+1)
			}
			time.Sleep(summaryInterval + time.Second) //nolint:forbidigo // the bubble's clock
		}
		log.Close()
	})
}

// A blocked reader does not block the server. When it reads again, the log has the number of lost lines.
func TestBlockedReaderDoesNotBlockLogger(t *testing.T) {
	t.Parallel()
	reader, writer := io.Pipe()
	timeout := time.AfterFunc(30*time.Second, func() { _ = reader.Close() }) // the timer ends a test that fails
	defer timeout.Stop()

	log := New(writer, slog.LevelInfo, false)
	for i := range 3 * maxBuffered / 1000 {
		log.Info("event", "node", i, "text", strings.Repeat("x", 1000))
	}

	read := make(chan string)
	go func() {
		var all strings.Builder
		buffer := make([]byte, 1<<20)
		for !strings.Contains(all.String(), "log lines lost") {
			n, err := reader.Read(buffer)
			if err != nil {
				break
			}
			all.Write(buffer[:n])
		}
		read <- all.String()
		_, _ = io.Copy(io.Discard, reader)
		close(read)
	}()
	if all := <-read; !strings.Contains(all, "node=0") || !strings.Contains(all, "lines=") {
		t.Errorf("got %.300s, want the first line and the number of lost lines", all)
	}

	log.Close()
	_ = writer.Close()
	<-read
}

func TestWriteErrorsAreCounted(t *testing.T) {
	t.Parallel()
	out := &safeBuffer{err: errors.New("broken pipe")}
	log := New(out, slog.LevelInfo, false)
	log.Info("lost")
	log.writer.Flush(time.Minute)
	out.setError(nil)
	log.Info("written")
	log.writer.Flush(time.Minute)

	all := fmt.Sprint(out.lines())
	for _, want := range []string{"msg=written", "lines=1"} {
		if !strings.Contains(all, want) {
			t.Errorf("got %s, want %q in it", all, want)
		}
	}
	if strings.Contains(all, "msg=lost") {
		t.Errorf("got %s, want it without the lost line", all)
	}
	log.Close()
}

func TestCloseDoesNotWaitForBlockedReader(t *testing.T) {
	t.Parallel()
	reader, writer := io.Pipe()
	log := New(writer, slog.LevelInfo, false)
	log.Info("never read")
	log.Close()
	_ = reader.Close()
	log.writer.Flush(time.Minute)
}

func TestTraceIsALevelBelowDebug(t *testing.T) {
	t.Parallel()
	var trace Level
	if err := trace.UnmarshalText([]byte("trace")); err != nil {
		t.Fatal(err)
	}

	for level, want := range map[slog.Level]int{trace.Level(): 2, slog.LevelDebug: 0} {
		out := &safeBuffer{}
		log := New(out, level, false)
		for range 2 {
			log.Log(t.Context(), trace.Level(), "request", "partition", "partition-1")
		}
		log.Close()
		if all := fmt.Sprint(out.lines()); strings.Count(all, "level=TRACE msg=request") != want {
			t.Errorf("at %v: got %s, want %d lines with the level TRACE", level, all, want)
		}
	}
}
