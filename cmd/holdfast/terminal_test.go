package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// endlessReader is a standard input without an end, such as /dev/zero.
type endlessReader struct{ read atomic.Int64 }

func (e *endlessReader) Read(b []byte) (int, error) {
	e.read.Add(int64(len(b)))
	return len(b), nil
}

// The command stops reading standard input after the largest size of a value.
func TestPutLimitsStandardInput(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeKVNode(t)
		const largest = 8 << 20
		var in endlessReader
		var errOut bytes.Buffer
		if code := runInMemory(t.Context(), []string{"put", "k", "-", "--server", s.URL}, &in, io.Discard, &errOut); code != exitUsage ||
			!strings.Contains(errOut.String(), "8388608") {
			t.Errorf("got exit code %d, want %d and the largest size: %s", code, exitUsage, errOut.String())
		}
		if in.read.Load() > 4*largest {
			t.Errorf("got %d bytes read, want at most %d", in.read.Load(), 4*largest)
		}
		if code, _, text := execute(t, strings.Repeat("x", largest), "put", "k", "-", "--server", s.URL); code != exitOK || len(s.values["k"]) != largest {
			t.Errorf("largest value: got exit code %d, want 0: %s", code, text)
		}
	})
}

// A signal stops a command that waits for input, and the command changes nothing.
func TestSignalEndsWaitForInput(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var confirmed atomic.Bool
		server := memnet.NewHTTPServer(nil)
		server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			b, _ := io.ReadAll(r.Body)
			if r.Method == http.MethodPut || strings.Contains(string(b), `"confirm":true`) {
				confirmed.Store(true)
			}
			w.Header().Set("Holdfast-Coordinator", "c1")
			w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
			switch r.URL.Path {
			case "/v1/cluster":
				fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(server.URL, "http://"), "leader")
			case "/v1/recover-map":
				fmt.Fprintf(w, restoredMapJSON, "", "all of it", false)
			default:
				io.WriteString(w, `{"done":false,"may_lose":"all of it","partition":1,"node":"n1"}`)
			}
		})
		t.Cleanup(server.Close)

		for _, args := range [][]string{
			{"put", "k", "-"}, {"remove", "n1", "--lost"}, {"recover", "partition", "1", "--allow-data-loss"}, {"recover", "map"},
		} {
			in, writer := io.Pipe()
			reader := &notifyingReader{Reader: in, reading: make(chan struct{})}
			t.Cleanup(func() { writer.Close() })
			ctx, interrupt := context.WithCancel(t.Context())
			go func() {
				<-reader.reading
				interrupt()
			}()

			var errOut bytes.Buffer
			if code := runInMemory(ctx, append(args, "--server", server.URL), reader, io.Discard, &errOut); code != exitNotApplied ||
				!strings.Contains(errOut.String(), "interrupted") {
				t.Errorf("%s: got exit code %d, want %d: %s", strings.Join(args, " "), code, exitNotApplied, errOut.String())
			}
		}

		t.Cleanup(func() {
			if confirmed.Load() {
				t.Error("got a confirmed request, want none")
			}
		})
	})
}

// notifyingReader closes reading at its first Read.
type notifyingReader struct {
	io.Reader
	reading chan struct{}
	started atomic.Bool
}

func (s *notifyingReader) Read(b []byte) (int, error) {
	if s.started.CompareAndSwap(false, true) {
		close(s.reading)
	}
	return s.Reader.Read(b)
}
