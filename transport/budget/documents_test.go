package budget

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// stalledWriter is the response of a client that reads no large body, until a write deadline ends it.
type stalledWriter struct {
	*httptest.ResponseRecorder
	ctx  context.Context
	stop func()
}

func (w stalledWriter) SetWriteDeadline(time.Time) error {
	w.stop()
	return nil
}

func (w stalledWriter) Write(b []byte) (int, error) {
	if len(b) <= SmallBodySize {
		return len(b), nil
	}
	<-w.ctx.Done()
	return 0, os.ErrDeadlineExceeded
}

func TestUnreadDocumentsAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		document := make([]byte, 1<<20)
		var inMemory, rejected atomic.Int32
		handler := NewDocuments(2<<20, nil, nil).Limit(func(w http.ResponseWriter, _ *http.Request) {
			inMemory.Add(1)
			defer inMemory.Add(-1)
			_, _ = w.Write(document)
		})

		for range 100 {
			go func() {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				w := stalledWriter{httptest.NewRecorder(), ctx, stop}
				handler(w, httptest.NewRequest(http.MethodGet, "/", nil))
				if w.Code == http.StatusTooManyRequests {
					rejected.Add(1)
				}
			}()
		}
		synctest.Wait()
		if got := inMemory.Load(); got != 2+minTurns {
			t.Errorf("got %d documents in memory, want %d", got, 2+minTurns)
		}

		<-time.After(turnTimeout + MemoryTimeout)
		reader := httptest.NewRecorder()
		handler(reader, httptest.NewRequest(http.MethodGet, "/", nil))
		if reader.Body.Len() != len(document) || rejected.Load() < 80 {
			t.Errorf("a client that reads got %d bytes after %d rejections, want all after at least 80", reader.Body.Len(), rejected.Load())
		}
	})
}
