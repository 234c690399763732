// Package ledger records transfers between accounts, and checks states of a cluster against them. The keys have no
// hash tags, so the transfers are transactions across partitions. Package workload sends them.
//
// Each transfer also increments its receipt, which is one decimal digit of a third key. A state therefore reveals how
// often each transfer was applied, even if its outcome is unknown, and that determines every balance. For example, the
// value 101 means that a client's first and third transfers were applied. A missing key counts as 0.
package ledger

import (
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

const (
	Prefix    = "bank-" // all keys begin with Prefix, after Ledger.Scope
	Groups    = 100     // no transfer leaves its group, so each group adds up to 0
	GroupSize = 10

	lastUnit = 1e17 // the highest receipt of a 64-bit value
)

// Receipt is the digit of a key's value that has the weight Unit.
type Receipt struct {
	Key  string
	Unit int64
}

// Count returns how often the receipt's transfer was applied in a state.
func (r Receipt) Count(state State) int64 { return state[r.Key] / r.Unit % 10 }

// Transfer moves an amount between two accounts.
type Transfer struct {
	Client      int
	From, To    string
	Amount      int64
	IsRedis     bool
	IsRetryable bool // the transfer has an idempotency key that follows from its receipt
	Receipt     Receipt

	outcome      history.Outcome
	began, ended time.Time
}

// String describes the transfer.
func (t *Transfer) String() string {
	return fmt.Sprintf("the transfer of %d from %s to %s at %s (Redis: %t, receipt %v)",
		t.Amount, t.From, t.To, t.began.Format(time.StampMilli), t.IsRedis, t.Receipt)
}

// State contains the values of keys at one point in time.
type State map[string]int64

// Ledger records all transfers of a run. It is safe for concurrent use, and its zero value is empty.
type Ledger struct {
	Scope string // if set, all keys begin with Scope

	mu         sync.Mutex
	transfers  []*Transfer
	last       map[int]Receipt // by client
	groupReads int
	audits     int
}

// Group returns the accounts of a group.
func (l *Ledger) Group(number int) (keys []string) {
	for i := range GroupSize {
		keys = append(keys, fmt.Sprint(l.GroupPrefix(number), i))
	}
	return keys
}

// GroupPrefix returns the prefix that only the accounts of a group have.
func (l *Ledger) GroupPrefix(number int) string {
	return fmt.Sprintf("%saccount-%d-", l.Scope+Prefix, number)
}

// Begin records a transfer before it is sent, and sets its receipt.
func (l *Ledger) Begin(t *Transfer) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.last == nil {
		l.last = map[int]Receipt{}
	}

	// Use the next digit of the client's current key, or start a new key if that one is full.
	t.Receipt = Receipt{fmt.Sprintf("%sreceipts-%d", l.Scope+Prefix, len(l.transfers)), 1}
	if last, ok := l.last[t.Client]; ok && last.Unit < lastUnit {
		t.Receipt = Receipt{last.Key, 10 * last.Unit}
	}
	l.last[t.Client] = t.Receipt

	t.outcome = history.Unknown
	t.began = time.Now()
	l.transfers = append(l.transfers, t)
}

// End records what the client has learned.
func (l *Ledger) End(t *Transfer, outcome history.Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.outcome = outcome
	t.ended = time.Now()
}

// Keys returns the keys of all accounts and receipts.
func (l *Ledger) Keys() (keys []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for i := range Groups {
		keys = append(keys, l.Group(i)...)
	}
	for _, t := range l.transfers {
		if t.Receipt.Unit == 1 {
			keys = append(keys, t.Receipt.Key)
		}
	}
	return keys
}

// Retryable returns the transfers that may be sent again and began between two times, the oldest first.
func (l *Ledger) Retryable(from, to time.Time) (found []*Transfer) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, t := range l.transfers {
		if t.IsRetryable && t.began.After(from) && t.began.Before(to) {
			found = append(found, t)
		}
	}
	return found
}

// CheckGroup checks the state of one group.
func (l *Ledger) CheckGroup(group State) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.groupReads++
	return checkSum(group)
}

func checkSum(group State) error {
	var sum int64
	for _, balance := range group {
		sum += balance
	}
	if sum != 0 {
		return fmt.Errorf("a group of accounts adds up to %d, want 0: %v", sum, group)
	}
	return nil
}

// Audit checks a state of all keys. It must include every transfer that was acknowledged before it was requested.
func (l *Ledger) Audit(state State, requested time.Time) error {
	return l.AuditBetween(state, requested, time.Now())
}

// AuditBetween checks that a state of all keys is from a moment between two times.
func (l *Ledger) AuditBetween(state State, from, to time.Time) error {
	l.mu.Lock()
	l.audits++
	l.mu.Unlock()
	return l.audit(state, from, to)
}

func (l *Ledger) audit(state State, from, to time.Time) error {
	keys := l.Keys()
	l.mu.Lock()
	defer l.mu.Unlock()

	// Replay the transfers whose receipts are in the state.
	want := State{}
	for _, t := range l.transfers {
		switch times := t.Receipt.Count(state); {
		case times > 1:
			return fmt.Errorf("%v was applied %d times", t, times)
		case times == 0 && t.outcome == history.Applied && t.ended.Before(from):
			return fmt.Errorf("%v was acknowledged, but is lost", t)
		case times == 1 && t.outcome == history.NotApplied:
			return fmt.Errorf("%v was rejected, but is applied", t)
		case times == 1 && t.began.After(to):
			return fmt.Errorf("%v is applied, but began after %s", t, to.Format(time.StampMilli))
		case times == 1:
			want[t.From] -= t.Amount
			want[t.To] += t.Amount
			want[t.Receipt.Key] += t.Receipt.Unit
		}
	}

	// Any difference means that a transfer was applied only in part.
	for _, key := range keys {
		if state[key] != want[key] {
			return fmt.Errorf("%s has %d, but its receipts add up to %d%s",
				key, state[key], want[key], l.explain(key, state[key]-want[key]))
		}
	}
	return nil
}

// explain names the transfer whose amount is the error of an account, if there is one.
func (l *Ledger) explain(key string, difference int64) string {
	for _, t := range l.transfers {
		if (t.From == key || t.To == key) && t.Amount == max(difference, -difference) {
			return fmt.Sprintf(": %v is torn", t)
		}
	}
	return ""
}

// Summary counts transfers and checks.
type Summary struct {
	HTTP, Redis         int // acknowledged transfers
	NotApplied, Unknown int
	GroupReads, Audits  int
}

// Summarize counts all checks, and the transfers that began at a time or later.
func (l *Ledger) Summarize(since time.Time) Summary {
	l.mu.Lock()
	defer l.mu.Unlock()

	s := Summary{GroupReads: l.groupReads, Audits: l.audits}
	for _, t := range l.transfers {
		switch {
		case t.began.Before(since):
		case t.outcome == history.NotApplied:
			s.NotApplied++
		case t.outcome == history.Unknown:
			s.Unknown++
		case t.IsRedis:
			s.Redis++
		default:
			s.HTTP++
		}
	}
	return s
}

// String returns a line of a report.
func (s Summary) String() string {
	return fmt.Sprintf("%d transfers acknowledged over HTTP and %d over Redis, %d not applied, "+
		"%d of unknown outcome; %d sums of groups, %d audits of all accounts",
		s.HTTP, s.Redis, s.NotApplied, s.Unknown, s.GroupReads, s.Audits)
}
