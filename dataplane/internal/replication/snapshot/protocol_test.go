package snapshot

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestPartRoundTrip(t *testing.T) {
	t.Parallel()
	meta := replica.SnapshotMeta{Partition: 5, Epoch: 9, Lineage: 77, ID: 3, Applied: entry.Position{Sequence: 1 << 40, Epoch: 8}, EstimatedBytes: 1 << 33}
	id := transferID{partition: 5, number: 3}
	kind, got, body, err := decodePart(appendMeta(appendPartHeader(nil, partBegin, id), &meta))
	if err != nil {
		t.Fatal(err)
	}
	if kind != partBegin || got != id {
		t.Fatalf("got part %d of %+v, want part %d of %+v", kind, got, partBegin, id)
	}

	if m, err := decodeMeta(got, body); err != nil || m != meta {
		t.Errorf("got %+v, %v, want %+v", m, err, meta)
	}
}

func TestReplyRoundTrip(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ sent, want error }{
		{nil, nil},
		{errUnwanted, errUnwanted},
		{errNoTransfer, errNoTransfer},
		{errTooMany, errRejected},
	} {
		if got := decodeReply(encodeReply(test.sent)); !errors.Is(got, test.want) {
			t.Errorf("reply %v: got %v, want %v", test.sent, got, test.want)
		}
	}
	for _, b := range [][]byte{nil, {9}, {replyOK, 1}} {
		if decodeReply(b) == nil {
			t.Errorf("malformed reply %x: got no error", b)
		}
	}
}

func TestResumeReplyRoundTrip(t *testing.T) {
	t.Parallel()
	if parts, err := decodeResumeReply(encodeResumeReply(1 << 40)); parts != 1<<40 || err != nil {
		t.Errorf("got %d, %v, want %d", parts, err, 1<<40)
	}
	if _, err := decodeResumeReply(encodeReply(errNoTransfer)); !errors.Is(err, errNoTransfer) {
		t.Errorf("unknown transfer: got %v, want %v", err, errNoTransfer)
	}
	for _, b := range [][]byte{nil, {replyResumeAt}, {replyOK}, append(encodeResumeReply(1), 0)} {
		if _, err := decodeResumeReply(b); err == nil {
			t.Errorf("malformed reply %x: got no error", b)
		}
	}
}

func FuzzReply(f *testing.F) {
	f.Add(encodeResumeReply(7))
	f.Add(encodeReply(errUnwanted))
	f.Fuzz(func(t *testing.T, b []byte) {
		if parts, err := decodeResumeReply(b); err == nil && !bytes.Equal(encodeResumeReply(parts), b) {
			t.Errorf("%x decodes to %d, which encodes to %x", b, parts, encodeResumeReply(parts))
		}
		if err := decodeReply(b); err == nil && !bytes.Equal(encodeReply(nil), b) {
			t.Errorf("%x decodes to success, which encodes to %x", b, encodeReply(nil))
		}
	})
}

func FuzzPart(f *testing.F) {
	f.Add(appendMeta(appendPartHeader(nil, partBegin, transferID{partition: 1, number: 2}), &replica.SnapshotMeta{Lineage: 3}))
	f.Add(appendMeta(appendPartHeader(nil, partResume, transferID{partition: 1, number: 2}), &replica.SnapshotMeta{Epoch: 4}))
	f.Add(appendPartHeader(nil, partAbort, transferID{partition: 1, number: 2}))
	f.Add(append(appendPartHeader(nil, partChunk, transferID{partition: 1, number: 2}), "chunk"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		kind, id, body, err := decodePart(b)
		if err != nil {
			return
		}
		if encoded := append(appendPartHeader(nil, kind, id), body...); !bytes.Equal(encoded, b) {
			t.Errorf("%x decodes to a part that encodes to %x", b, encoded)
		}
		if m, err := decodeMeta(id, body); err == nil && !bytes.Equal(appendMeta(nil, &m), body) {
			t.Errorf("metadata %x decodes to %+v, which encodes to %x", body, m, appendMeta(nil, &m))
		}
	})
}

func newTestCompressor(t testing.TB) *Compressor {
	t.Helper()
	c, err := NewCompressor()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestChunksAreCompressedIfSmaller(t *testing.T) {
	t.Parallel()
	c := newTestCompressor(t)
	noise := make([]byte, 100_000)
	source := rand.NewChaCha8([32]byte{1})
	_, _ = source.Read(noise)

	for name, chunk := range map[string][]byte{"empty": {}, "text": bytes.Repeat([]byte("holdfast "), 10_000), "noise": noise} {
		b := c.compress([]byte("head"), chunk)
		if !bytes.HasPrefix(b, []byte("head")) {
			t.Fatalf("%s: compress changed the bytes before the chunk", name)
		}
		got, err := c.decompress(b[4:])
		if err != nil || !bytes.Equal(got, chunk) {
			t.Errorf("%s: got %d bytes, %v, want the chunk of %d bytes", name, len(got), err, len(chunk))
		}

		want := len(chunk) + 5
		if name == "text" {
			want = len(chunk) / 10
		}
		if len(b) > want {
			t.Errorf("%s: got %d compressed bytes, want at most %d", name, len(b), want)
		}
	}

	for _, b := range [][]byte{nil, {2, 1}, {chunkZstd, 1, 2, 3}} {
		if _, err := c.decompress(b); err == nil {
			t.Errorf("decompress(% x): got no error", b)
		}
	}
}

func FuzzDecompress(f *testing.F) {
	c, err := NewCompressor()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(c.compress(nil, bytes.Repeat([]byte("a"), 1000)))
	f.Add(c.compress(nil, []byte{1, 2, 3}))
	f.Fuzz(func(t *testing.T, b []byte) {
		chunk, err := c.decompress(b)
		if err == nil && len(chunk) > maxChunk {
			t.Fatalf("got a chunk of %d bytes, want at most %d", len(chunk), maxChunk)
		}
	})
}

// Nodes of different releases exchange these bytes. Another format needs a new cluster version.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	id := transferID{partition: 6, number: 7}
	meta := replica.SnapshotMeta{Epoch: 8, Lineage: 9, Applied: entry.Position{Sequence: 10, Epoch: 11}, EstimatedBytes: 12}
	for i, test := range []struct {
		got  []byte
		want string
	}{
		{appendMeta(appendPartHeader(nil, partBegin, id), &meta), "0106000000070000000000000008090000000a0b18"},
		{[]byte{byte(partChunk), byte(partEnd), byte(partResume), byte(partAbort), chunkPlain, chunkZstd}, "020304050001"},
		{slices.Concat(encodeReply(nil), encodeReply(errUnwanted), encodeReply(errNoTransfer), encodeReply(errors.New("no"))), "010205036e6f"},
		{encodeResumeReply(13), "040d00000000000000"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("encoding %d: got %s, want %s", i, got, test.want)
		}
	}
}
