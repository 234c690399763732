package protocol

import (
	"errors"
	"reflect"
	"testing"
)

// chunk returns the part of an encoded message between two offsets.
func chunk(encoded []byte, from, to int) Chunk {
	return Chunk{Offset: uint64(from), Size: uint64(len(encoded)), Body: encoded[from:to]}
}

func TestChunksMakeOneMessage(t *testing.T) {
	t.Parallel()
	want := MapSnapshot{Map: sampleMap}
	encoded := Encode(want)
	var c ChunkAssembler
	for _, m := range []Chunk{
		chunk(encoded, 0, 10), // the sender then begins again
		chunk(encoded, 0, 7),
		chunk(encoded, 7, 20),
	} {
		if got, err := c.Add(m); err != nil || got != nil {
			t.Errorf("after a part of the message: got %v, %v, want nothing", got, err)
		}
	}

	if got, err := c.Add(chunk(encoded, 20, len(encoded))); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestChunksWithGapAreDropped(t *testing.T) {
	t.Parallel()
	encoded := Encode(MapSnapshot{Map: sampleMap})
	for name, chunks := range map[string][]Chunk{
		"a chunk is missing":         {chunk(encoded, 0, 5), chunk(encoded, 6, 7), chunk(encoded, 5, len(encoded))},
		"a chunk of another message": {chunk(encoded, 0, 5), {Offset: 5, Size: 6, Body: []byte{1}}},
	} {
		var c ChunkAssembler
		for _, m := range chunks {
			if got, err := c.Add(m); err != nil || got != nil {
				t.Errorf("%s: got %v, %v, want nothing", name, got, err)
			}
		}
	}
}

func TestChunksMustMakeSnapshotOrDelta(t *testing.T) {
	t.Parallel()
	encoded := Encode(chunk(Encode(MapSnapshot{Map: sampleMap}), 0, 5))
	var c ChunkAssembler
	if got, err := c.Add(chunk(encoded, 0, len(encoded))); !errors.Is(err, ErrMalformed) {
		t.Errorf("a chunk in a chunk: got %v, %v, want %v", got, err, ErrMalformed)
	}
}

func TestChunkWithWrongSizeIsRejected(t *testing.T) {
	t.Parallel()
	for _, m := range []Chunk{
		{Size: 1}, {Size: 1, Body: []byte{1, 2}}, {Offset: 2, Size: 1, Body: []byte{1}},
		{Offset: 1, Size: 2, Body: []byte{1, 2}}, {Size: maxChunkedSize + 1, Body: []byte{1}},
	} {
		if got, err := Decode(Encode(m)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%+v: got %+v, %v, want %v", m, got, err, ErrMalformed)
		}
	}
}
