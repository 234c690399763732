package transport

import (
	"bytes"
	"testing"
	"testing/synctest"
)

func TestProbeRepliesAreFixedAndLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &conn{options: &Options{}}
		replies := &c.queues[PriorityUrgent]
		for _, body := range []string{"", "odd", "an unasked reply", "12345678"} {
			c.handlePing([]byte(body))
		}
		want := appendFrame(nil, pingFrame, 0, []byte("12345678\x00\x00\x43\x52\xcf\x4c\x23\x0d")) // the bubble begins in 2000
		if got := replies.items[0].frames; !bytes.Equal(got, want) {
			t.Errorf("got %x, want %x", got, want)
		}

		for range maxProbeBacklog {
			c.handlePing([]byte("12345678"))
		}
		if replies.bytes > maxProbeBacklog {
			t.Errorf("%d bytes wait for a peer that does not read, want at most %d", replies.bytes, maxProbeBacklog)
		}
	})
}
