package watch

import (
	"container/list"
	"time"
)

const (
	// severalCallers owns the messages of the groups that more than one caller has joined.
	severalCallers = ""
	// protectedAge is how long a message is protected from a caller that fills the queue. The hub does not track which
	// messages have been sent, so it assumes that older ones are no longer needed.
	protectedAge = 10 * time.Second
)

// A messageQueue contains the messages of all groups until they are dropped for lack of memory. It drops the oldest
// first, except that a caller with more than half of the memory loses its own. The hub's lock guards it.
type messageQueue struct {
	bytes    int64
	messages list.List // *payload values, the oldest first
	accounts map[string]*account
	largest  *account // add keeps this current for an account that grows; nil before the first message

	flushes uint64    // the number of the current flush
	now     time.Time // the time of that flush
}

// An account contains the queued messages of one caller.
type account struct {
	caller   string
	bytes    int64
	messages []*list.Element // elements of messageQueue.messages, the oldest first
}

// queuing records when a message was added to the queue, and for whom.
type queuing struct {
	account *account
	flush   uint64
	at      time.Time
}

// beginFlush allows all messages so far to be dropped.
func (q *messageQueue) beginFlush(now time.Time) {
	q.flushes++
	q.now = now
}

// add queues a message, and drops others until the rest fit the limit.
func (q *messageQueue) add(m *payload, caller string, limit int64) {
	// The previous flush may have left an excess, which the new message must not shield.
	q.dropExcess(limit)

	a := q.openAccount(caller)
	m.queued = queuing{account: a, flush: q.flushes, at: q.now}
	a.messages = append(a.messages, q.messages.PushBack(m))
	a.bytes += m.size
	q.bytes += m.size
	if q.largest == nil || a.bytes > q.largest.bytes {
		q.largest = a
	}

	q.dropExcess(limit)
}

// openAccount returns the account of a caller, which it creates if necessary.
func (q *messageQueue) openAccount(caller string) *account {
	if q.accounts == nil {
		q.accounts = map[string]*account{}
	}
	if q.accounts[caller] == nil {
		q.accounts[caller] = &account{caller: caller}
	}
	return q.accounts[caller]
}

// dropExcess drops messages until the rest fit the limit. It stops at a message of the current flush, which no watch
// has had a chance to send.
func (q *messageQueue) dropExcess(limit int64) {
	for q.bytes > limit {
		m := q.nextToDrop(limit)
		if m.queued.flush == q.flushes {
			return
		}
		q.dropOldestOf(m.queued.account)
	}
}

// nextToDrop returns a message that is the oldest of its account. The queue must not be empty.
func (q *messageQueue) nextToDrop(limit int64) *payload {
	oldest := q.messages.Front().Value.(*payload)
	isProtected := q.now.Sub(oldest.queued.at) < protectedAge
	if isProtected && q.largest.bytes > limit/2 {
		return q.largest.messages[0].Value.(*payload)
	}
	return oldest
}

func (q *messageQueue) dropOldestOf(a *account) {
	m := q.messages.Remove(a.messages[0]).(*payload)
	a.messages[0] = nil
	a.messages = a.messages[1:]
	a.bytes -= m.size
	q.bytes -= m.size
	if len(a.messages) == 0 {
		delete(q.accounts, a.caller)
	}

	if c := m.content.Swap(nil); c.drop != nil {
		c.drop()
	}
}
