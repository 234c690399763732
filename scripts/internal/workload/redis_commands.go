package workload

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// maxCompared is the size of the largest value that IFEQ names.
const maxCompared = 128 << 10

// redisCommand is an operation, and the command that asks for it. A command that does more than one
// operation of package history is a transaction there.
type redisCommand struct {
	history.Operation
	words  []string
	queued [][]string // EXEC: the commands that go before it, from MULTI on
	// note records the results of a successful reply. It reports whether the reply fits the command.
	note func(o *history.Operation, r redistest.Reply) bool
}

// plainCommand returns the command that does an operation on one key, and nothing else. A touch needs a TTL.
func (s *Session) plainCommand(o history.Operation) redisCommand {
	words := []string{"SET", o.Key, pad(o.Value, o.Size)}
	ttl := strconv.FormatInt(o.TTL.Milliseconds(), 10)
	switch o.Kind {
	case history.Get:
		words = []string{"GET", o.Key}
	case history.Delete:
		words = []string{"DEL", o.Key}
	case history.Touch:
		words = []string{"PEXPIRE", o.Key, ttl}
	case history.Increment:
		words = []string{"INCRBY", o.Key, strconv.FormatInt(o.Delta, 10)}
	case history.Create:
		words = append(words, "NX")
	case history.Swap:
		words = append(words, "IFEQ", pad(o.Expected, s.seen[o.Key].size))
	default:
	}
	if o.WritesValue() && o.TTL > 0 {
		words = append(words, "PX", ttl)
	} else if o.KeepTTL {
		words = append(words, "KEEPTTL")
	}
	return redisCommand{Operation: o, words: words, note: noteResult}
}

// drawCommand returns one of the commands that do an operation on a key. Many of them read the key too,
// so the server reads, changes and writes back.
func (s *Session) drawCommand(o history.Operation) redisCommand {
	if o.Kind == history.Swap && s.seen[o.Key].size > maxCompared {
		o.Kind = history.Put
		o.Expected = ""
	}
	c := s.plainCommand(o)
	p := s.Random.IntN(4)
	switch {
	case o.Kind == history.Put && p == 0:
		exists := &history.Transaction{Checks: []history.Condition{{Key: o.Key}}, Then: []history.Operation{o}}
		return redisCommand{Operation: transaction(o.Key, exists), words: append(c.words, "XX"), note: noteCheck}
	case o.Kind == history.Put && p == 1 && o.TTL == 0 && !o.KeepTTL:
		c.words[0] = "GETSET"
	case o.Kind == history.Put && p <= 2:
		c.words = append(c.words, "GET")
	case o.Kind == history.Delete && p < 2:
		c.words[0] = "GETDEL"
	case o.Kind == history.Touch && o.TTL == 0:
		c.words = []string{"GETEX", o.Key, "PERSIST"}
	case o.Kind == history.Touch && p < 2:
		c.words = []string{"GETEX", o.Key, "PX", c.words[2]}
	default:
		return c
	}
	both := &history.Transaction{Then: []history.Operation{{Kind: history.Get, Key: o.Key}, o}}
	return redisCommand{Operation: transaction(o.Key, both), words: c.words, note: noteOldValue}
}

// transactionCommand returns the command that runs Then of a transaction. WATCH must stand for its checks.
func (s *Session) transactionCommand(unit string, t *history.Transaction) redisCommand {
	c := redisCommand{Operation: transaction(unit, t), note: noteItems}
	isOnly := func(kind history.Kind) bool {
		return len(t.Checks) == 0 && !slices.ContainsFunc(t.Then, func(o history.Operation) bool { return o.Kind != kind })
	}
	first := t.Then[0]
	isShort := s.Random.IntN(3) > 0
	switch {
	case isShort && isOnly(history.Get):
		c.words = append([]string{"MGET"}, c.Keys()...)
	case isShort && isOnly(history.Put):
		c.words = []string{"MSET"}
		c.note = noteAll
		for i := range t.Then {
			c.words = append(c.words, t.Then[i].Key, t.Then[i].Value)
		}
	case len(t.Then) == 1 && isOnly(history.Increment) && first.Delta == 1:
		c.words = []string{"INCR", first.Key}
		c.note = noteAll
		if !isShort {
			c.words = []string{"INCRBYFLOAT", first.Key, "1"}
		}
	default:
		c.words = []string{"EXEC"}
		c.queued = [][]string{{"MULTI"}}
		for _, o := range t.Then {
			c.queued = append(c.queued, s.plainCommand(o).words)
		}
	}
	return c
}

// noteResult notes the reply to a plain command.
func noteResult(o *history.Operation, r redistest.Reply) bool {
	switch o.Kind {
	case history.Get:
		o.Found = !r.IsNull
		o.Read = Unpad(r.Text)
		o.Size = len(r.Text)
		return r.IsNull || r.Type == '$'
	case history.Delete, history.Touch:
		o.Found = r.Text == "1"
		return r.Type == ':' && (o.Found || r.Text == "0")
	case history.Increment:
		o.Blind = true
		o.Read = r.Text
		return r.Type == ':' || (r.Type == '$' && !r.IsNull)
	default:
	}
	if r.IsNull && o.Kind != history.Put {
		o.Outcome = history.ConditionFailed
		return true
	}
	o.Blind = true
	return r.String() == "+OK"
}

// noteOldValue notes the reply to a write that returns the value from before.
func noteOldValue(o *history.Operation, r redistest.Reply) bool {
	o.Transaction.Then[1].Found = !r.IsNull
	return noteResult(&o.Transaction.Then[0], r)
}

// noteCheck notes the reply to a command with one check.
func noteCheck(o *history.Operation, r redistest.Reply) bool {
	if r.IsNull {
		o.Transaction.Failed = 1
		return true
	}
	return noteAll(o, r)
}

// noteAll notes one reply for all operations of a transaction.
func noteAll(o *history.Operation, r redistest.Reply) bool {
	return noteItems(o, redistest.Reply{Items: slices.Repeat([]redistest.Reply{r}, len(o.Transaction.Then))})
}

// noteItems notes a reply with an item for each operation of a transaction. A null after WATCH says nothing
// about the check: the key may have changed before the client read it.
func noteItems(o *history.Operation, r redistest.Reply) bool {
	t := o.Transaction
	if r.IsNull && len(t.Checks) > 0 {
		o.Outcome = history.NotApplied
		o.Detail = "a watched key has changed"
		return true
	}
	fits := len(r.Items) == len(t.Then)
	for i := 0; fits && i < len(t.Then); i++ {
		fits = noteResult(&t.Then[i], r.Items[i])
	}
	return fits
}

// noteReply notes the outcome and the results of a command. An error means that the reply contradicts the
// documentation.
func (c *redisCommand) noteReply(r redistest.Reply) error {
	switch code := r.Code(); {
	case code == "" || isPlannedError(r):
		c.Outcome = history.Applied
		if c.note(&c.Operation, r) {
			return nil
		}
	case isRejection(r) || (code == "EXECABORT" && c.queued != nil):
		c.Outcome = history.NotApplied
		c.Detail = r.Text + ": " + code
		return nil
	case code == "OUTCOMEUNKNOWN" && c.IsWrite():
		c.Outcome = history.Unknown
		c.Detail = r.Text
		return nil
	}
	c.Outcome = history.Unknown
	return unexpectedReply(&c.Operation, c.words, r)
}

// isRejection reports whether a reply promises that its command is never applied, and may succeed later.
func isRejection(r redistest.Reply) bool {
	return slices.Contains([]string{"TRYAGAIN", "NOTAPPLIED", "MOVED", "OOM"}, r.Code())
}

func unexpectedReply(o *history.Operation, words []string, r redistest.Reply) error {
	return contradiction(o, fmt.Sprintf("%.40q returned %.300s", words, r))
}
