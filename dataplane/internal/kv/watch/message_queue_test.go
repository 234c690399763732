package watch

import (
	"testing"
	"time"
)

func TestCallersShareMessageMemory(t *testing.T) {
	t.Parallel()
	const limit = 1000
	var q messageQueue
	add := func(caller string, size int64) *message {
		m := newMessage(&Content{})
		m.size = size
		q.add(m.payload, caller, limit)
		return m
	}

	now := time.Now()
	q.beginFlush(now)
	quiet := add("ada", 100)
	for range 10 {
		q.beginFlush(now)
		add("eve", 2*limit)
		add("bob", 10)
	}
	if quiet.content.Load() == nil {
		t.Error("another caller has displaced a recent message")
	}

	for range 100 {
		q.beginFlush(now)
		add("eve", 2*limit)
		add("bob", 100)
	}
	if q.bytes > 3*limit+100 {
		t.Errorf("%d bytes are queued, want at most the limit and one flush", q.bytes)
	}

	q.beginFlush(now.Add(protectedAge))
	add("eve", limit)
	if q.bytes != limit || len(q.accounts) != 1 {
		t.Errorf("%d callers hold %d bytes, want the only active one to get all", len(q.accounts), q.bytes)
	}
}
