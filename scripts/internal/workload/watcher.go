package workload

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// maxSilence is how long a watcher waits for a message. Nodes send one every 10 s.
	maxSilence = 12 * time.Second
	// streamLifetime is the longest time until a watcher continues at another node, although nothing has
	// happened to its node.
	streamLifetime = 8 * time.Second
	// maxItemRate is how many keys a second a watcher may get because it begins again. A long run has many
	// keys, and keeps everything in memory.
	maxItemRate = 50
)

// Watcher is a client that watches keys. It often leaves its node, and continues at another one with its
// cursor. Sometimes it forgets the cursor, and begins with all keys again.
type Watcher struct {
	Number int // the client's number
	Prefix string
	Start  time.Time // the start of the run
	Random *rand.Rand
	Node   func() (name, address string)

	mu      sync.Mutex
	streams []*partitionlog.Stream
	items   int // keys of initial contents
	cursor  string
	seen    map[string]string // the newest value that the watcher has seen of each key
}

// Run watches until ctx is done. An error means that a response contradicts the documentation.
func (w *Watcher) Run(ctx context.Context) error {
	defer closeIdleConnections()
	for ctx.Err() == nil {
		// The second stream always continues the first, because a short test has few streams.
		if len(w.streams) > 1 && w.Random.IntN(4) == 0 && float64(w.items) < maxItemRate*time.Since(w.Start).Seconds() {
			w.mu.Lock()
			w.cursor = ""
			w.seen = nil
			w.mu.Unlock()
		}
		name, address := w.Node()
		s := &partitionlog.Stream{Client: w.Number, Node: name, Prefix: w.Prefix, Cursor: w.cursor, Call: time.Since(w.Start)}
		streaming, cancel := context.WithTimeout(ctx, Between(w.Random, 50*time.Millisecond, streamLifetime))
		err := w.follow(streaming, address, s)
		cancel()
		s.End = fmt.Sprint(err)
		if len(s.Messages) > 0 {
			w.mu.Lock()
			w.streams = append(w.streams, s)
			w.mu.Unlock()
		}
		var wrong *json.SyntaxError
		if errors.Is(err, errBadWatch) || errors.As(err, &wrong) {
			return fmt.Errorf("watch of %q at %s, %.3f s: %w", w.Prefix, name, s.Call.Seconds(), err)
		}
		wait.Sleep(ctx, Between(w.Random, time.Millisecond, 100*time.Millisecond))
	}
	return nil
}

// errBadWatch is wrapped by errors about responses that the documentation does not allow.
var errBadWatch = errors.New("the documentation does not allow this response")

// follow reads a stream until it ends, is silent, or ctx is done. Half of the streams are server-sent events.
func (w *Watcher) follow(ctx context.Context, address string, s *partitionlog.Stream) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(maxSilence, func() { cancel(errors.New("the node is silent")) })
	defer silence.Stop()
	isLines := w.Random.IntN(2) == 0
	request, err := w.newRequest(ctx, address, isLines)
	if err != nil {
		return err
	}
	response, err := httpClient.Do(request)
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	defer response.Body.Close()
	if err := proxyError(response); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		err := fmt.Errorf("status %d: %.300s", response.StatusCode, text)
		if response.StatusCode != http.StatusServiceUnavailable && response.StatusCode != http.StatusTooManyRequests {
			err = fmt.Errorf("%w: %w", errBadWatch, err)
		}
		return err
	}
	for in := bufio.NewReader(response.Body); ; {
		line, err := in.ReadBytes('\n')
		if err != nil { // a line without an end was cut off
			return errors.Join(err, context.Cause(ctx))
		}
		silence.Reset(maxSilence)
		text := strings.TrimSpace(string(line))
		if !isLines {
			data, isData := strings.CutPrefix(text, "data:")
			if !isData {
				continue // an id is also in the data
			}
			text = data
		}
		if text == "" {
			continue
		}
		ended, err := w.receive(s, text)
		if ended || err != nil {
			return err
		}
	}
}

// newRequest asks for all keys, or for what follows the cursor.
func (w *Watcher) newRequest(ctx context.Context, address string, isLines bool) (*http.Request, error) {
	if !isLines {
		query := url.Values{"prefix": {w.Prefix}, "values": {"true"}, "initial": {"true"}}
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, address+"/v1/watch?"+query.Encode(), nil)
		if err == nil && w.cursor != "" {
			request.Header.Set("Last-Event-ID", w.cursor)
		}
		return request, err
	}
	body, err := json.Marshal(map[string]any{"prefix": w.Prefix, "values": true, "initial": true, "cursor": w.cursor})
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address+"/v1/watch", strings.NewReader(string(body)))
	if err == nil {
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Accept", "application/x-ndjson")
	}
	return request, err
}

// receive notes a message. ended means that the message was the last one.
func (w *Watcher) receive(s *partitionlog.Stream, text string) (ended bool, err error) {
	m := partitionlog.Message{At: time.Since(w.Start)}
	if err := json.Unmarshal([]byte(text), &m); err != nil {
		return false, err
	}
	if len(m.Events) == 0 {
		return false, fmt.Errorf("%w: a message without events", errBadWatch)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range m.Events {
		e := &m.Events[i]
		e.Value = Unpad(e.Value)
		switch e.Type {
		case "resync":
			w.cursor = ""
			w.seen = nil
		case "end":
			ended = true
		case "item", "put":
			if w.seen == nil {
				w.seen = map[string]string{}
			}
			w.seen[e.Key] = e.Value
			if e.Type == "item" {
				w.items++
			}
		}
	}
	if m.Cursor != "" {
		w.cursor = m.Cursor
	}
	s.Messages = append(s.Messages, m)
	return ended, nil
}
