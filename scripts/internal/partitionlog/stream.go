package partitionlog

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

// Stream is one connection of a client that watches keys. After each connection the client continues at
// another node, from its last cursor.
type Stream struct {
	Client   int           `json:"client"`
	Node     string        `json:"node"`
	Prefix   string        `json:"prefix"`
	Cursor   string        `json:"cursor,omitempty"` // where to resume; if empty, the stream begins with all keys
	Call     time.Duration `json:"call"`             // the time counts from the start of the run
	Messages []Message     `json:"messages,omitempty"`
	End      string        `json:"end,omitempty"` // why the client ended the stream
}

// Message is what a node sends at a time.
type Message struct {
	At     time.Duration `json:"at"`
	Events []Event       `json:"events"`
	Cursor string        `json:"cursor,omitempty"` // a stream that continues there misses nothing
}

// Event is a part of a message, as docs/reference/http-api.md defines it.
type Event struct {
	Type      string `json:"type"`
	Key       string `json:"key,omitempty"`
	ETag      string `json:"etag,omitempty"`
	Value     string `json:"value,omitempty"`
	Created   bool   `json:"created,omitempty"`
	Refreshed bool   `json:"refreshed,omitempty"` // only the TTL has changed; there is no value
	Partition int    `json:"partition,omitempty"`
	Sequence  uint64 `json:"sequence,omitempty"`
	Reason    string `json:"reason,omitempty"`
	Behind    []int  `json:"behind,omitempty"`
}

func (e *Event) isChange() bool { return e.Type == "put" || e.Type == "delete" }

func (e *Event) change() change {
	return change{
		sequence:  e.Sequence,
		key:       e.Key,
		isRemoval: e.Type == "delete",
		value:     e.Value,
		hasValue:  e.Type == "put" && !e.Refreshed,
	}
}

var errBadCursor = errors.New("the cursor is not a version byte, eight bytes, and a varint for each partition, in base64")

// cursorHeaderSize is the number of bytes that precede the positions in a cursor.
const cursorHeaderSize = 9

// positions decodes a cursor into the sequence that the client has reached in each watched partition. Real clients
// treat cursors as opaque.
func (l *Log) positions(s *Stream, cursor string) (map[int]uint64, error) {
	b, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || len(b) < cursorHeaderSize {
		return nil, fmt.Errorf("%w: %q", errBadCursor, cursor)
	}

	// A prefix with a complete hash tag confines the watch to one partition.
	id := 0
	count := len(l.partitions)
	if open := strings.IndexByte(s.Prefix, '{'); open >= 0 && strings.IndexByte(s.Prefix[open+1:], '}') > 0 {
		id = PartitionOf(s.Prefix, count)
		count = 1
	}

	positions := map[int]uint64{}
	for b = b[cursorHeaderSize:]; len(b) > 0; id++ {
		sequence, size := binary.Uvarint(b)
		if size <= 0 {
			return nil, fmt.Errorf("%w: %q", errBadCursor, cursor)
		}
		positions[id] = sequence
		b = b[size:]
	}
	if len(positions) != count {
		return nil, fmt.Errorf("the cursor %q has %d positions, want %d", cursor, len(positions), count)
	}
	return positions, nil
}

// WriteStreams writes streams to a file, one in JSON on each line.
func WriteStreams(path string, streams []*Stream) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	out := json.NewEncoder(f)
	for _, s := range streams {
		err = errors.Join(err, out.Encode(s))
	}
	return errors.Join(err, f.Close())
}

// ReadStreams reads what WriteStreams has written.
func ReadStreams(path string) (streams []*Stream, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for d := json.NewDecoder(f); d.More(); {
		s := new(Stream)
		if err := d.Decode(s); err != nil {
			return nil, fmt.Errorf("%s, stream %d: %w", path, len(streams)+1, err)
		}
		streams = append(streams, s)
	}
	return streams, nil
}
