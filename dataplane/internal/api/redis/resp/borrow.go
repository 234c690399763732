package resp

import "bytes"

// Await reads from the source if the buffer is empty.
func (r *Reader) Await() error {
	if r.start < r.end {
		return nil
	}
	return r.fill()
}

// BorrowPair returns the next command without copying it, provided that it is completely buffered and consists of the
// given name and one argument. Otherwise it returns nil and leaves the command to Read. No memory is reserved for the
// result, which is valid only until the next call of any method. The bytes of its arguments remain valid until Read is
// called, or Await with an empty buffer.
func (r *Reader) BorrowPair(name string, l Limits) [][]byte {
	rest, ok := bytes.CutPrefix(r.buffer[r.start:r.end], []byte("*2\r\n"))
	if !ok || l.IsUntrusted { // only Read enforces the limits for untrusted clients
		return nil
	}

	first, rest := cutArgument(rest, l.ArgumentBytes)
	if len(first) != len(name) || !bytes.EqualFold(first, []byte(name)) {
		return nil
	}
	second, rest := cutArgument(rest, l.ArgumentBytes)
	if second == nil || len(first)+len(second)+2*ArgumentOverhead > l.CommandBytes {
		return nil
	}

	r.start = r.end - len(rest)
	r.borrowed = [2][]byte{first, second}
	return r.borrowed[:]
}

// cutArgument returns the argument at the start of b, and the bytes after it. Both are nil unless the argument is
// whole, valid, and within the limit.
func cutArgument(b []byte, limit int) (arg, rest []byte) {
	end := bytes.IndexByte(b, '\n')
	if end < 2 || b[0] != '$' || b[end-1] != '\r' {
		return nil, nil
	}

	rest = b[end+1:]
	size, ok := ParseInt(b[1 : end-1])
	isComplete := ok && size >= 0 && size <= int64(len(rest)-2)
	if !isComplete || size > int64(limit) || string(rest[size:size+2]) != "\r\n" {
		return nil, nil
	}
	return rest[:size:size], rest[size+2:]
}
