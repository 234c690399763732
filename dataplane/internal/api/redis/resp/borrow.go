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
// whole, valid, not empty, and within the limit.
func cutArgument(b []byte, limit int) (arg, rest []byte) {
	if len(b) < 2 || b[0] != '$' || b[1] == '0' { // Read handles an empty argument, and rejects leading zeros
		return nil, nil
	}

	// bytes.IndexByte and ParseInt would take about 100 ns more for the two lengths of a GET.
	size := 0
	end := 1
	for end < len(b) && '0' <= b[end] && b[end] <= '9' && size <= limit {
		size = 10*size + int(b[end]-'0')
		end++
	}

	rest, hasHeader := bytes.CutPrefix(b[end:], []byte("\r\n"))
	isComplete := hasHeader && size > 0 && size <= len(rest)-2
	if !isComplete || size > limit || string(rest[size:size+2]) != "\r\n" {
		return nil, nil
	}
	return rest[:size:size], rest[size+2:]
}
