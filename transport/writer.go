package transport

import (
	"net"
	"runtime"
)

// writeQueued writes the queued data until the connection closes. Before a small write, the writer yields
// the CPU once, so that other goroutines can add their messages. With 64 goroutines that call and
// wait, this reduces a call from 1.7 to 1.0 µs.
func (c *conn) writeQueued() {
	var batch net.Buffers
	c.mu.Lock()
	defer c.mu.Unlock()

	for {
		for c.queuedBytes() == 0 && c.isOpen() {
			c.writerWaiting = true
			c.outputQueued.Wait()
		}
		c.writerWaiting = false

		if c.err != nil {
			return
		}
		if c.queuedBytes() == 0 { // the connection is closing, and everything is written
			c.closeWrite()
			return
		}

		if c.queuedBytes() < minWriteSize && !c.options.NoYield {
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
		}

		batch = c.nextBatch(batch[:0])
		c.sendBatch(batch)
	}
}

// sendBatch writes the result of nextBatch, and frees its memory. An error closes the connection. The caller holds mu,
// which sendBatch releases during the write.
func (c *conn) sendBatch(batch net.Buffers) {
	c.isWriting = true
	c.lastWrite.Store(c.now())
	c.mu.Unlock()

	c.addChecksums()
	if err := c.writeBatch(batch); err != nil {
		c.fail(err)
	}
	clear(batch)

	c.mu.Lock()
	c.isWriting = false
	for i := range c.queues {
		c.queues[i].finishBatch()
	}
	c.releaseWritten()
}

// nextBatch takes the next data to write, the most urgent first. It takes at most
// maxWriteSize of each priority, so that an urgent message does not wait for the whole
// backlog. The caller holds mu.
func (c *conn) nextBatch(batch net.Buffers) net.Buffers {
	for _, priority := range [priorityCount]Priority{PriorityUrgent, PriorityHigh, PriorityNormal} {
		batch = c.queues[priority].takeBatch(priority, batch, maxWriteSize)
	}
	c.takenBytes += uint64(c.queues[PriorityNormal].writingBytes)
	return batch
}

// addChecksums computes the checksums of the pieces in the batch. Only the writer uses the
// pieces, so addChecksums needs no lock.
func (c *conn) addChecksums() {
	for i := range c.queues {
		for j := range c.queues[i].pieces {
			c.queues[i].pieces[j].addChecksum()
		}
	}
}

// writeBatch writes a batch. It passes up to maxWriteSize to one system call and records
// the progress after each.
func (c *conn) writeBatch(batch net.Buffers) error {
	// Only a plain socket, without TLS, can write several buffers with one system call.
	isPlainSocket := c.nc == c.raw
	for len(batch) > 0 {
		n := 1
		size := len(batch[0])
		for isPlainSocket && n < len(batch) && size+len(batch[n]) <= maxWriteSize {
			size += len(batch[n])
			n++
		}

		var err error
		if n == 1 { // small messages share a buffer, and only Write can use a raw system call
			_, err = c.nc.Write(batch[0])
		} else {
			chunk := batch[:n:n]
			_, err = chunk.WriteTo(c.nc)
		}
		if err != nil {
			return err
		}
		batch = batch[n:]
		c.lastWrite.Store(c.now())
	}
	return nil
}

// closeWrite closes the outgoing stream. The reader then has until the deadline that Close
// has set to see the end of the peer's stream. Closing the socket at once could discard
// data that the peer has not read yet. The caller holds mu, which closeWrite releases meanwhile.
func (c *conn) closeWrite() {
	half, ok := c.nc.(interface{ CloseWrite() error })
	c.mu.Unlock()
	defer c.mu.Lock()
	if !ok || half.CloseWrite() != nil {
		c.fail(ErrClosed)
	}
}
