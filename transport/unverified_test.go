package transport

import (
	"encoding/binary"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// oversizedHandshake returns the start of a handshake whose header claims the given size.
func oversizedHandshake(size int) []byte {
	frame := appendFrame([]byte(preamble), handshakeFrame, 0, nil)
	binary.LittleEndian.PutUint32(frame[len(preamble)+4:], uint32(size))
	return frame
}

// A frame that claims to be larger than a handshake closes an unverified connection before
// any of it is read.
func TestUnverifiedFrameSizeLimit(t *testing.T) {
	t.Parallel()
	p := &connPair{t: t, serverSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	p.listen(Options{DialTimeout: time.Hour})
	nc := dialRaw(t, p.addr)
	if _, err := nc.Write(oversizedHandshake(maxHandshake + 1)); err != nil {
		t.Fatal(err)
	}
	expectClosed(t, nc)

	// The dialing side does not trust the peer either.
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = nc.Write(oversizedHandshake(maxHandshake + 1))
			_, _ = nc.Read(make([]byte, 1<<10))
			defer nc.Close()
		}
	}()

	failed := make(chan error, 100)
	link := TCP().Dial(l.Addr().String(), Options{DialTimeout: time.Hour, OnDialError: func(err error) { failed <- err }})
	t.Cleanup(func() { _ = link.Close() })
	select {
	case err := <-failed:
		if !strings.Contains(err.Error(), "the limit is 65536") {
			t.Errorf("got %v, want the limit of a handshake", err)
		}
	case <-time.After(time.Minute):
		t.Error("the link waits for an oversized handshake, want an error")
	}
}

// New unverified connections replace only other unverified ones.
func TestVerifiedConnectionSurvivesUnverifiedOnes(t *testing.T) {
	t.Parallel()
	p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	p.connect(Options{DialTimeout: time.Hour, MaxUnverified: 4}, Options{})

	var unverified []net.Conn
	for range 10 {
		unverified = append(unverified, dialRaw(t, p.addr))
	}
	for _, nc := range unverified[:6] {
		expectClosed(t, nc)
	}

	if _, err := callAndWait(p.link, "x", time.Minute); err != nil || len(p.clientSide.eventList()) != 1 {
		t.Errorf("got %v and events %q, want the first connection to work", err, p.clientSide.eventList())
	}
}

// DialTimeout ends with the handshake. Another protocol on the port may stay silent for
// longer.
func TestStreamHasNoDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := memnet.New()
		got := make(chan byte, 1)
		l, err := New(m.Host("server")).Listen("server:0", Options{Streams: map[byte]func(net.Conn, *certs.Peer){'R': func(nc net.Conn, _ *certs.Peer) {
			defer nc.Close()
			var b [1]byte
			if _, err := nc.Read(b[:]); err != nil {
				t.Errorf("read: %v", err)
			}
			got <- b[0]
		}}})
		if err != nil {
			t.Fatal(err)
		}

		nc, err := New(m.Host("client")).DialStream(t.Context(), l.Addr(), 'R', nil, nil)
		if err != nil {
			t.Fatal(err)
		}

		<-time.After(time.Hour)
		if _, err := nc.Write([]byte{7}); err != nil {
			t.Errorf("write: %v", err)
		}
		if b := <-got; b != 7 {
			t.Errorf("got %d, want 7", b)
		}

		_ = nc.Close()
		_ = l.Close()
	})
}
