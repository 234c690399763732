package watch

// freeMemory is how many bytes a watch may hold without a reservation. They belong to the cost of its connection.
const freeMemory = 32 << 10

// Memory reserves memory for the data that a watch reads on its own, before it follows the messages of its group. Only
// the goroutine of Run may use it. A nil *Memory imposes no limit.
type Memory struct {
	reserve func(bytes int) bool

	offsets, page, changes int // in bytes
}

// NewMemory returns a Memory that calls reserve with each new total, in bytes. reserve may wait. If it returns false,
// the watch ends with listing.ErrNoMemory. The caller releases what is reserved when Run returns.
func NewMemory(reserve func(bytes int) bool) *Memory { return &Memory{reserve: reserve} }

// HoldPage sets the reservation for a page, and reports whether it succeeded. A Reader passes it to listing.Gather.
func (m *Memory) HoldPage(bytes int) bool {
	if m == nil {
		return true
	}
	m.page = bytes
	return m.update()
}

// coversChanges reports whether the watch may keep this many bytes of changes without a wait.
func (m *Memory) coversChanges(bytes int) bool {
	return m == nil || bytes <= m.changes || m.offsets+m.page+bytes <= freeMemory
}

// holdChanges reserves memory for this many bytes of changes, with slack so that the next batch probably fits too.
// It is needed only if coversChanges returns false, so m is never nil.
func (m *Memory) holdChanges(bytes int) bool {
	m.changes = bytes + min(bytes, maxMessageBytes)
	return m.update()
}

// holdOnlyOffsets releases everything except the memory for the offsets of this many partitions.
func (m *Memory) holdOnlyOffsets(partitions int) bool {
	if m == nil {
		return true
	}
	*m = Memory{reserve: m.reserve, offsets: offsetSize * partitions}
	return m.update()
}

// releaseData releases the page and the changes, after they have been sent.
func (m *Memory) releaseData() {
	if m != nil {
		m.page = 0
		m.changes = 0
		m.update()
	}
}

// update reserves the current total, and reports whether it succeeded.
func (m *Memory) update() bool {
	total := m.offsets + m.page + m.changes
	if total <= freeMemory {
		total = 0
	}
	return m.reserve(total)
}
