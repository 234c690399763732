package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// randomBody returns random data, so that a missing or displaced part is noticed.
func randomBody(seed uint64, size int) []byte {
	b := make([]byte, size)
	r := rand.NewChaCha8([32]byte{byte(seed)})
	_, _ = r.Read(b) // never fails
	return b
}

// encodedLarge returns the frames of a large message.
func encodedLarge(priority Priority, body []byte) []byte {
	var q queue
	q.add(messageFrame, 0, body)
	batch := q.takeBatch(priority, nil, 2*len(body))
	for i := range q.pieces {
		q.pieces[i].addChecksum()
	}
	return bytes.Join(batch, nil)
}

// Large messages, requests and replies of all priorities arrive unchanged while they are
// sent concurrently. Their bodies belong to the handler.
func TestLargeMessagesArriveWhole(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		const count = 8
		var kept [priorityCount][][]byte
		got := make(chan struct{}, int(priorityCount)*count)
		p.serverSide.onMessage = func(_ Conn, body []byte) {
			kept[body[0]] = append(kept[body[0]], body)
			got <- struct{}{}
		}
		p.connect(Options{SendBuffer: 64 << 20}, Options{SendBuffer: 64 << 20})

		var want [priorityCount][][]byte
		for n := range count {
			for priority := range priorityCount {
				whole := randomBody(uint64(n)<<2|uint64(priority), pieceBytes+1+n*300_000)
				whole[0] = byte(priority)
				want[priority] = append(want[priority], whole)
				// Share the middle and the end of the message.
				body := append(bytes.Clone(whole[:10]), whole[pieceBytes-5:pieceBytes]...)
				shared := []Shared{{Offset: 10, Bytes: whole[10 : pieceBytes-5]}, {Offset: len(body), Bytes: whole[pieceBytes:]}}
				if err := p.link.SendPriority(priority, body, shared...); err != nil {
					t.Fatal(err)
				}
				clear(body) // SendPriority has copied it
			}
		}

		request := randomBody(99, 3<<20+7)
		reply := make(chan []byte, 1)
		p.link.CallShared(bytes.Clone(request[:5]), []Shared{{Offset: 5, Bytes: request[5:]}}, time.Minute, func(b []byte, err error) {
			if err != nil {
				t.Error(err)
			}
			reply <- b
		})
		if !bytes.Equal(<-reply, request) {
			t.Error("the echo differs from the request")
		}

		for range int(priorityCount) * count {
			<-got
		}
		for priority := range priorityCount {
			for n := range count {
				if !bytes.Equal(kept[priority][n], want[priority][n]) {
					t.Errorf("priority %d: message %d differs", priority, n)
				}
			}
		}
	})
}

// An urgent message waits neither for a backlog of large values nor for the value that is
// being written.
func TestUrgentMessagePassesLargeOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, m := newSyncPair(t)
		arrived := make(chan int, 9)
		p.serverSide.onMessage = func(_ Conn, body []byte) { arrived <- len(body) }
		p.connect(Options{}, Options{SendBuffer: 65 << 20})
		m.Throttle("client", "server", 10<<20)

		for range 8 {
			if err := p.link.SendPriority(PriorityHigh, make([]byte, 8<<20)); err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(300 * time.Millisecond) // the first one is being written

		start := time.Now()
		if err := p.link.SendPriority(PriorityUrgent, []byte("urgent")); err != nil {
			t.Fatal(err)
		}
		first := <-arrived
		if took := time.Since(start); first != len("urgent") || took > 300*time.Millisecond {
			t.Errorf("got a message of %d bytes first, after %v; want the urgent one within 300ms", first, took)
		}

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

// A peer that starts a large message must continue it, whatever else it sends.
func TestStalledLargeMessageTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := newSyncPair(t)
		p.connect(Options{}, Options{})
		c := p.clientSide.lastConn().(*conn)
		stream := encodedLarge(PriorityHigh, make([]byte, 2*pieceBytes))
		start := time.Now()
		if _, err := c.nc.Write(stream[:len(stream)-headerSize-pieceBytes]); err != nil { // pings continue
			t.Fatal(err)
		}
		if err := p.serverSide.firstDown(t); !errors.Is(err, ErrIdle) || time.Since(start) > 40*time.Second {
			t.Errorf("down with %v after %v, want ErrIdle within 40s", err, time.Since(start))
		}
		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

func TestMalformedPieces(t *testing.T) {
	t.Parallel()
	announce := func(priority Priority, k kind, size int) []byte {
		return (&largeMessage{kind: k, size: size}).announcement(priority)
	}
	piece := func(priority Priority, size int) []byte {
		p, _ := newLargeMessage(messageFrame, 0, make([]byte, size), nil).nextPiece(priority, size)
		p.addChecksum()
		return append(p.header, bytes.Join(p.body, nil)...)
	}
	good := announce(PriorityHigh, messageFrame, 2*pieceBytes)
	changed := piece(PriorityHigh, pieceBytes)
	changed[1000] = 1

	for name, stream := range map[string][]byte{
		"without announcement":      piece(PriorityHigh, 10),
		"other priority":            append(bytes.Clone(good), piece(PriorityUrgent, 10)...),
		"invalid priority":          announce(priorityCount, messageFrame, 2*pieceBytes),
		"piece of invalid priority": piece(priorityCount, 10),
		"second announcement":       append(bytes.Clone(good), good...),
		"too small":                 announce(PriorityHigh, messageFrame, pieceBytes),
		"too large":                 announce(PriorityHigh, messageFrame, 4<<20+1),
		"handshake":                 announce(PriorityHigh, handshakeFrame, 2*pieceBytes),
		"ping":                      announce(PriorityHigh, pingFrame, 2*pieceBytes),
		"more than announced": append(bytes.Clone(good), append(piece(PriorityHigh, pieceBytes),
			append(piece(PriorityHigh, pieceBytes-1), piece(PriorityHigh, 2)...)...)...),
		"empty piece":     append(bytes.Clone(good), appendFrame(nil, pieceFrame, uint64(PriorityHigh), nil)...),
		"changed bit":     append(bytes.Clone(good), changed...),
		"frame too large": appendFrame(nil, messageFrame, 0, make([]byte, pieceBytes+1)),
	} {
		in := &frameReader{r: bytes.NewReader(stream), maxBody: 4 << 20}
		err := error(nil)
		for err == nil {
			_, _, _, err = in.next()
		}
		if !errors.Is(err, ErrProtocol) {
			t.Errorf("%s: got %v, want ErrProtocol", name, err)
		}
	}
}

// An announcement alone must not allocate the whole message.
func TestAnnouncementAllocatesLittle(t *testing.T) {
	t.Parallel()
	stream := (&largeMessage{kind: messageFrame, size: 1 << 30}).announcement(PriorityHigh)
	stream = append(stream, binary.LittleEndian.AppendUint32(nil, 0)...)
	in := &frameReader{r: bytes.NewReader(stream), maxBody: 1 << 30}

	_, _, _, err := in.next()
	if err != nil {
		t.Fatalf("the announcement: %v", err)
	}
	if _, _, _, end := in.next(); end != io.ErrUnexpectedEOF {
		t.Errorf("got %v at the end, want io.ErrUnexpectedEOF", end)
	}
	if got := cap(in.largeMessages[PriorityHigh].body); got > 2*initialAllocation {
		t.Errorf("got a buffer of %d bytes, want at most %d", got, 2*initialAllocation)
	}
}

// BenchmarkLargeMessages shows that a large value costs one buffer, at the receiver.
func BenchmarkLargeMessages(b *testing.B) {
	p := &connPair{t: b, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
	var got sync.WaitGroup
	p.serverSide.onMessage = func(Conn, []byte) { got.Done() }
	p.connect(Options{}, Options{})
	value := randomBody(1, 8<<20)
	b.SetBytes(8 << 20)
	b.ReportAllocs()
	for b.Loop() {
		got.Add(1)
		if err := p.link.SendPriority(PriorityHigh, nil, Shared{Bytes: value}); err != nil {
			b.Fatal(err)
		}
		got.Wait()
	}
}
