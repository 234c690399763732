package transport

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// expectClosed waits until the peer closes the connection and returns what the peer sent
// before.
func expectClosed(t *testing.T, nc net.Conn) []byte {
	t.Helper()
	if err := nc.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	received, err := io.ReadAll(nc)
	if e, ok := err.(net.Error); ok && e.Timeout() {
		t.Fatal("the connection is still open after 10s, want it closed")
	}
	return received
}

func dialRaw(t *testing.T, addr string) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return nc
}

func TestMalformedInputClosesConnection(t *testing.T) {
	t.Parallel()
	p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	p.connect(Options{}, Options{})

	random := make([]byte, 5000)
	if _, err := rand.Read(random); err != nil {
		t.Fatal(err)
	}
	badChecksum := appendFrame([]byte(preamble), handshakeFrame, 0, []byte("handshake"))
	badChecksum[len(badChecksum)-1] ^= 1

	for name, input := range map[string][]byte{
		"HTTP":             []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
		"random":           append([]byte{7}, random...),
		"first byte only":  append([]byte{firstByte}, random...),
		"preamble only":    append([]byte(preamble), random...),
		"wrong checksum":   badChecksum,
		"huge handshake":   []byte(preamble + "\x00\x00\x00\x00\xff\xff\xff\x7f\x00\x00\x00\x00\x00\x00\x00\x01"),
		"no handshake":     appendFrame([]byte(preamble), messageFrame, 0, nil),
		"no acceptance":    appendFrame(appendFrame([]byte(preamble), handshakeFrame, 0, nil), messageFrame, 0, nil),
		"second handshake": appendFrame(appendFrame(appendFrame([]byte(preamble), handshakeFrame, 0, nil), acceptFrame, 0, nil), handshakeFrame, 0, nil),
		"unknown frame":    appendFrame(appendFrame(appendFrame([]byte(preamble), handshakeFrame, 0, nil), acceptFrame, 0, nil), 99, 0, nil),
		"unknown replies": append(appendFrame(appendFrame(appendFrame([]byte(preamble), handshakeFrame, 0, nil), acceptFrame, 0, nil),
			replyFrame, 1<<40, nil), random...),
	} {
		nc := dialRaw(t, p.addr)
		if _, err := nc.Write(input); err != nil {
			t.Fatal(err)
		}
		expectClosed(t, nc)
		if _, err := callAndWait(p.link, name, time.Minute); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

func TestStalledHandshakeTimesOut(t *testing.T) {
	t.Parallel()
	p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	p.listen(Options{DialTimeout: 200 * time.Millisecond})
	for _, start := range []string{"", "\xf5", preamble, preamble + "\x00\x00\x00"} {
		nc := dialRaw(t, p.addr)
		if _, err := nc.Write([]byte(start)); err != nil {
			t.Fatal(err)
		}
		expectClosed(t, nc)
	}
}

func TestStalledHandshakesDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	p.listen(Options{DialTimeout: time.Hour, MaxUnverified: 4})

	var stalled []net.Conn
	for range 10 {
		stalled = append(stalled, dialRaw(t, p.addr))
	}
	for _, nc := range stalled[:6] {
		expectClosed(t, nc)
	}

	p.dial(Options{})
	p.clientSide.waitUps(t, 1)
	if _, err := callAndWait(p.link, "x", time.Minute); err != nil {
		t.Fatal(err)
	}
}

func TestStreamsSharePort(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name           string
		server, client *certs.Store
	}{{"plain", nil, nil}, {"TLS", newStore(t, "n1"), newStore(t, "n2")}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
			echo := func(nc net.Conn, _ *certs.Peer) {
				defer func() { _ = nc.Close() }()
				_, _ = io.Copy(nc, nc)
			}
			p.connect(Options{Certificates: c.server, Streams: map[byte]func(net.Conn, *certs.Peer){'R': echo}}, Options{Certificates: c.client})

			nc, err := TCP().DialStream(t.Context(), p.addr, 'R', c.client, anyPeer)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = nc.Close() }()

			if _, err := nc.Write([]byte("raft")); err != nil {
				t.Fatal(err)
			}
			got := make([]byte, 4)
			if _, err := io.ReadFull(nc, got); err != nil || string(got) != "raft" {
				t.Fatalf("got %q, %v", got, err)
			}

			if got, err := callAndWait(p.link, "x", time.Minute); got != "x" || err != nil {
				t.Fatalf("got %q, %v", got, err)
			}

			unknown, err := TCP().DialStream(t.Context(), p.addr, 'Q', c.client, anyPeer)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = unknown.Close() }()
			expectClosed(t, unknown)
		})
	}
}

func TestStreamsInMemory(t *testing.T) {
	t.Parallel()
	m, p := newMemoryPair(t)
	p.listen(Options{Streams: map[byte]func(net.Conn, *certs.Peer){'R': func(nc net.Conn, _ *certs.Peer) {
		_, _ = nc.Write([]byte("hi"))
		_ = nc.Close()
	}}})

	nc, err := New(m.Host("client")).DialStream(t.Context(), p.addr, 'R', nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	if got, err := io.ReadAll(nc); string(got) != "hi" || err != nil {
		t.Fatalf("got %q, %v", got, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := New(m.Host("client")).DialStream(ctx, p.addr, 'R', nil, nil); err == nil {
		t.Fatal("connected with a canceled context, want an error")
	}
}
