package transport

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"io"
	"testing"
	"testing/iotest"
)

func TestFrames(t *testing.T) {
	t.Parallel()
	type frame struct {
		k    kind
		id   uint64
		body []byte
	}

	var want []frame
	for i, size := range []int{0, 1, 100, 70_000, 5, 65_520, 65_519, pieceBytes, 3} {
		want = append(want, frame{kind(i%int(pingFrame)) + 1, uint64(i) << 40, bytes.Repeat([]byte{byte(i)}, size)})
	}
	var stream []byte
	for _, f := range want {
		stream = appendFrame(stream, f.k, f.id, f.body)
	}

	for name, r := range map[string]io.Reader{
		"whole": bytes.NewReader(stream), "half": iotest.HalfReader(bytes.NewReader(stream)),
		"byte by byte": iotest.OneByteReader(bytes.NewReader(stream)), "data with the end": iotest.DataErrReader(bytes.NewReader(stream)),
	} {
		in := &frameReader{r: r, maxBody: 300_000}
		for i, f := range want {
			k, id, body, err := in.next()
			if err != nil {
				t.Fatalf("%s, frame %d: %v", name, i, err)
			}
			if k != f.k {
				t.Fatalf("%s, frame %d: got kind %d, want %d", name, i, k, f.k)
			}
			if id != f.id {
				t.Fatalf("%s, frame %d: got ID %d, want %d", name, i, id, f.id)
			}
			if !bytes.Equal(body, f.body) {
				t.Fatalf("%s, frame %d: the body differs: got %d bytes, want %d", name, i, len(body), len(f.body))
			}
		}
		if _, _, _, err := in.next(); err != io.EOF {
			t.Fatalf("%s: got %v at the end, want io.EOF", name, err)
		}
	}
}

func TestMalformedFrames(t *testing.T) {
	t.Parallel()
	good := appendFrame(nil, messageFrame, 0, make([]byte, 100))
	change := func(at int, to byte) []byte {
		b := bytes.Clone(good)
		b[at] = to
		return b
	}

	for name, c := range map[string]struct {
		stream []byte
		want   error
	}{
		"ends in the header": {good[:10], io.ErrUnexpectedEOF},
		"ends in the body":   {good[:50], io.ErrUnexpectedEOF},
		"changed body":       {change(60, 1), ErrProtocol},
		"changed length":     {change(4, 99), ErrProtocol},
		"changed ID":         {change(8, 1), ErrProtocol},
		"kind 0":             {change(15, 0), ErrProtocol},
		"unknown kind":       {change(15, 77), ErrProtocol},
		"too large":          {change(7, 0x40), ErrProtocol},
		"above 2 GiB":        {change(7, 0x80), ErrProtocol},
	} {
		in := &frameReader{r: bytes.NewReader(c.stream), maxBody: 1000}
		if _, _, _, err := in.next(); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// The buffer must not grow before the bytes that a header claims arrive.
func TestClaimedLengthAllocatesNothing(t *testing.T) {
	t.Parallel()
	head := appendFrame(nil, messageFrame, 0, nil)
	binary.LittleEndian.PutUint32(head[4:], pieceBytes)
	in := &frameReader{r: bytes.NewReader(append(head, make([]byte, 100_000)...)), maxBody: 1 << 30}
	if _, _, _, err := in.next(); err != io.ErrUnexpectedEOF || len(in.buf) > 200_000 {
		t.Fatalf("got a buffer of %d bytes and %v, want at most 200000 and ErrUnexpectedEOF", len(in.buf), err)
	}
}

func TestLargeReadBufferIsReleased(t *testing.T) {
	t.Parallel()
	stream := appendFrame(nil, messageFrame, 0, make([]byte, pieceBytes))
	in := &frameReader{r: bytes.NewReader(stream), maxBody: 1 << 20}
	if _, _, _, err := in.next(); err != nil {
		t.Fatal(err)
	}

	for range shrinkAfter + 2 {
		in.r = bytes.NewReader(appendFrame(nil, pingFrame, 0, nil))
		if _, _, _, err := in.next(); err != nil {
			t.Fatal(err)
		}
	}
	if len(in.buf) != minBufferSize {
		t.Fatalf("got a buffer of %d bytes, want %d", len(in.buf), minBufferSize)
	}
}

func FuzzFrameReader(f *testing.F) {
	f.Add(appendFrame(appendFrame(nil, requestFrame, 7, []byte("body")), pingFrame, 0, nil), byte(3))
	f.Add(appendFrame(nil, messageFrame, 0, make([]byte, 2000)), byte(0))
	f.Add(appendFrame(nil, rejectHandshakeFrame, uint64(RejectStale), []byte("reason")), byte(0))
	f.Add([]byte(preamble), byte(1))

	f.Fuzz(func(t *testing.T, stream []byte, repair byte) {
		if repair&1 == 1 && len(stream) >= headerSize { // give the first frame a valid checksum
			if n := headerSize + int(binary.LittleEndian.Uint32(stream[4:])); n <= len(stream) {
				binary.LittleEndian.PutUint32(stream, crc32.Checksum(stream[4:n], castagnoli))
			}
		}

		whole := &frameReader{r: bytes.NewReader(stream), maxBody: 1000}
		pieces := &frameReader{r: iotest.OneByteReader(bytes.NewReader(stream)), maxBody: 1000}
		var again []byte
		for {
			k, id, body, err := whole.next()
			k2, id2, body2, err2 := pieces.next()
			if (err == nil) != (err2 == nil) {
				t.Fatalf("got the error %v byte by byte, want %v as at once", err2, err)
			}
			if k != k2 {
				t.Fatalf("got kind %d byte by byte, want %d as at once", k2, k)
			}
			if id != id2 {
				t.Fatalf("got ID %d byte by byte, want %d as at once", id2, id)
			}
			if !bytes.Equal(body, body2) {
				t.Fatalf("got the body %q byte by byte, want %q as at once", body2, body)
			}
			if err != nil {
				break
			}
			again = appendFrame(again, k, id, body)
		}

		if !bytes.HasPrefix(stream, again) {
			t.Fatal("the frames that were read differ from the stream")
		}
	})
}

// Binaries of all releases exchange these bytes.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	for i, test := range []struct {
		got  []byte
		want string
	}{
		{appendFrame([]byte(preamble), handshakeFrame, 7, []byte("body")), "f5484602aaf76844040000000700000000000001626f6479"},
		{[]byte{
			byte(handshakeFrame), byte(rejectHandshakeFrame), byte(acceptFrame), byte(messageFrame),
			byte(requestFrame), byte(replyFrame), byte(rejectRequestFrame), byte(replyLostFrame),
			byte(pingFrame), byte(largeMessageFrame), byte(pieceFrame), byte(renewFrame),
		}, "0102030405060708090a0b0c"},
		{[]byte{byte(RejectUnspecified), byte(RejectOtherCluster), byte(RejectBinaryTooOld), byte(RejectStale)}, "00010203"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("encoding %d: got %s, want %s", i, got, test.want)
		}
	}
}
