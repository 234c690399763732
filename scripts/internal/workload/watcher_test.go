package workload

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"
)

// A watcher continues at its last cursor, in both formats, and notes what it gets.
func TestWatcher(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	cursors := []string{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Cursor string }
		_ = json.NewDecoder(r.Body).Decode(&body)
		mu.Lock()
		cursors = append(cursors, body.Cursor+r.Header.Get("Last-Event-ID"))
		number := len(cursors)
		mu.Unlock()

		message := fmt.Sprintf(`{"events":[{"type":"put","key":"k","value":"%d","sequence":%d}],"cursor":"c%d"}`, min(number, 8), number, number)
		if r.Method == http.MethodGet {
			fmt.Fprintf(w, "retry: 5\n\nid: x\ndata: %s\n\n", message)
		} else {
			fmt.Fprintln(w, message)
		}
		fmt.Fprint(w, `{"events":[{"type":"cut`)
	}))
	defer server.Close()

	watcher := &Watcher{Start: time.Now(), Random: rand.New(rand.NewPCG(1, 2)), Node: func() (name, address string) {
		return "n1", server.URL
	}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error)
	go func() { ended <- watcher.Run(ctx) }()

	if err := watcher.waitFor(ctx, map[string]string{"k": "8"}); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}

	continued := 0
	for i, s := range watcher.streams[:8] {
		if s.Cursor != "" { // the watcher forgets some cursors
			continued++
		}
		if want := fmt.Sprintf("c%d", i); s.Cursor != "" && s.Cursor != want {
			t.Errorf("stream %d began at the cursor %q, want %q or none", i, s.Cursor, want)
		}
		if cursors[i] != s.Cursor {
			t.Errorf("stream %d: the server got the cursor %q, want the recorded %q", i, cursors[i], s.Cursor)
		}

		if len(s.Messages) != 1 {
			t.Fatalf("stream %d got the messages %+v, want one", i, s.Messages)
		}
		if got := s.Messages[0].Events[0].Sequence; got != uint64(i+1) {
			t.Errorf("stream %d got sequence %d, want %d", i, got, i+1)
		}
	}
	if continued < 3 {
		t.Errorf("%d of 8 streams continued at a cursor, want most", continued)
	}
}
