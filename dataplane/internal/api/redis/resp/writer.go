package resp

import (
	"encoding/binary"
	"slices"
	"strconv"
)

// MinRoom is the free capacity, in bytes, that a Writer requires of a new buffer. The longest number fits into it.
const MinRoom = 32

// Writer encodes replies into buffers that its owner supplies. It never allocates, so the owner decides how much of a
// long reply is in memory at a time.
type Writer struct {
	Version Version
	Buffer  []byte // the bytes that the owner has not taken yet
	// MakeRoom is called when Buffer is full. It leaves a Buffer with at least MinRoom free bytes, and may block.
	MakeRoom func()
}

// Append appends the whole encoding of the reply.
func (r *Reply) Append(out []byte, v Version) []byte {
	w := Writer{Version: v, Buffer: out}
	w.MakeRoom = func() { w.Buffer = slices.Grow(w.Buffer, MinRoom) }
	w.WriteReply(r)
	return w.Buffer
}

// WriteReply encodes a reply.
func (w *Writer) WriteReply(r *Reply) {
	// The special encodings of version 3 precede the general cases, which would match the same kinds.
	switch v := w.Version; {
	case (r.kind == kindNull || r.kind == kindNullArray) && v == 3:
		write(w, "_\r\n")
	case r.kind == kindNull:
		write(w, "$-1\r\n")
	case r.kind == kindNullArray:
		write(w, "*-1\r\n")
	case r.isTextLine(v):
		w.writeLine(r)
	case r.kind == kindBoolean && v == 3:
		w.writeBoolean(r.integer != 0)
	case r.Type(v) == ':':
		w.writeNumber(':', r.integer)
	case r.kind == kindVerbatim && v == 3:
		w.writeNumber('=', int64(len("txt:")+len(r.text)))
		write(w, "txt:")
		w.writeContent(r)
	case r.Type(v) == '$':
		w.writeNumber('$', int64(len(r.text)+len(r.bytes)))
		w.writeContent(r)
	case (r.kind == kindMap || r.kind == kindPairs) && v == 3:
		w.writeNumber(r.Type(v), r.itemCount()/2)
		w.writeItems(r)
	default: // the reply is an aggregate whose length counts single items
		w.writeNumber(r.Type(v), r.itemCount())
		w.writeItems(r)
	}
}

// isTextLine reports whether version v sends the reply's text as a single line, without a length.
func (r *Reply) isTextLine(v Version) bool {
	isNumberText := r.kind == kindDouble || r.kind == kindBigNumber
	return r.kind == kindStatus || r.IsError() || (isNumberText && v == 3)
}

// ensureRoom raises the free capacity of the buffer to at least MinRoom, and returns it.
func (w *Writer) ensureRoom() int {
	if cap(w.Buffer)-len(w.Buffer) < MinRoom {
		w.MakeRoom()
	}
	return cap(w.Buffer) - len(w.Buffer)
}

func write[T string | []byte](w *Writer, data T) {
	for len(data) > 0 {
		n := min(len(data), w.ensureRoom())
		w.Buffer = append(w.Buffer, data[:n]...)
		data = data[n:]
	}
}

func (w *Writer) writeByte(c byte) {
	w.ensureRoom()
	w.Buffer = append(w.Buffer, c)
}

func (w *Writer) writeBoolean(b bool) {
	if b {
		write(w, "#t\r\n")
	} else {
		write(w, "#f\r\n")
	}
}

func (w *Writer) writeNumber(prefix byte, n int64) {
	w.writeByte(prefix) // this leaves room for the number
	w.Buffer = append(strconv.AppendInt(w.Buffer, n, 10), "\r\n"...)
}

func (w *Writer) writeContent(r *Reply) {
	write(w, r.text)
	write(w, r.bytes)
	write(w, "\r\n")
}

// writeLine writes a reply that consists of one line. It replaces control characters with spaces, because an error may
// quote a client's input, which must not be able to forge another reply.
func (w *Writer) writeLine(r *Reply) {
	w.writeByte(r.Type(w.Version))
	write(w, r.bytes) // this is set only for a packed number
	for i := range len(r.text) {
		w.writeByte(max(r.text[i], ' '))
	}
	write(w, "\r\n")
}

// writeItems writes the items of an aggregate, which are either in Items or encoded by a Packer.
func (w *Writer) writeItems(r *Reply) {
	packed := r.bytes
	for i := range r.itemCount() {
		if r.kind == kindPairs && w.Version == 3 && i%2 == 0 {
			w.writeNumber('*', 2)
		}
		if len(r.Items) > 0 {
			w.WriteReply(&r.Items[i])
		} else {
			packed = w.writePacked(packed)
		}
	}
}

// writePacked writes the first of the items that a Packer has encoded, and returns the rest.
func (w *Writer) writePacked(packed []byte) (rest []byte) {
	n, size := binary.Uvarint(packed[1:])
	rest = packed[1+size:]
	switch k := kind(packed[0]); k {
	case kindInteger:
		w.writeNumber(':', int64(n))
		return rest
	case kindArray: // a packed array is always a pair
		w.writeNumber('*', 2)
		rest = w.writePacked(rest)
		return w.writePacked(rest)
	default:
		w.WriteReply(&Reply{kind: k, bytes: rest[:n]})
		return rest[n:]
	}
}
