package workload

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// bundle is the prefix of a few keys that the Redis clients mix in their pipelines, and that listers write and list. The
// keys are one unit of package history, which can therefore tell whether commands on different keys took effect in
// order. They have no TTLs.
//
// Bundles sort before the sets of keys, where only snapshots and the last lists reach them. Any other list reads each
// key of a bundle at a different moment, so lists that wait for a failover would multiply the time of the check.
type bundle string

// bundleLifetime is short, so that few writes of unknown outcome meet in one bundle.
const bundleLifetime = 3 * time.Second

// bundle returns one of the two bundles in use. The keys of one share a slot, and those of the other do not.
func (w *Workload) bundle(hasOneSlot bool) bundle {
	number := time.Since(w.Start) / bundleLifetime
	if hasOneSlot {
		return bundle(fmt.Sprintf("%s-({%[1]s-%d})", w.Prefix, number))
	}
	return bundle(fmt.Sprintf("%s-(%d)", w.Prefix, number))
}

func (b bundle) unit() string { return history.UnitOf(string(b)) }

// counter returns the only key of the bundle that is incremented.
func (b bundle) counter() string { return string(b) + "n" }

// drawKeys returns the bundle's other keys, in random order.
func (s *Session) drawKeys(b bundle) []string {
	keys := []string{string(b) + "a", string(b) + "b", string(b) + "c"}
	s.Random.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return keys
}

// useBundle sends a pipeline or a watched transaction for the keys of a bundle.
func (c *redisClient) useBundle(ctx context.Context) error {
	// Each port gets mostly the bundle of which it must order all keys.
	hasOneSlot := usesClusterPort(c.Number) == (c.Random.IntN(5) > 0)
	b := c.w.bundle(hasOneSlot)
	keys := c.drawKeys(b)
	m := c.nodeOf(keys[0])
	if conn, _ := c.connect(m); conn == nil || c.lacksOrder(m) {
		return nil
	}

	if c.w.hasSnapshots() && !usesClusterPort(c.Number) && c.Random.IntN(6) == 0 {
		return c.exchange(m, []redisCommand{keysCommand(b)})
	}

	mayCombine := hasOneSlot || !usesClusterPort(c.Number)
	mayWrite := !c.isInDoubt[b.unit()]
	if mayCombine && mayWrite && c.Random.IntN(6) == 0 {
		return c.watchAndWrite(ctx, m, keys[0], keys[1])
	}
	return c.exchange(m, c.drawPipeline(b, mayWrite, mayCombine))
}

// watchAndWrite writes a key of a bundle unless another one changes. The pause between WATCH and EXEC lets other clients
// set a missing key and delete it again. Because they rarely do so on a slow machine, this client sometimes does.
func (c *redisClient) watchAndWrite(ctx context.Context, m *cluster.Member, watchedKey, writtenKey string) error {
	watched, err := c.watch(m, watchedKey)
	if watched == nil {
		return err
	}

	if watched.Absent && c.Random.IntN(3) == 0 {
		if err := c.exchange(c.nodeOf(watchedKey), c.setAndDelete(watchedKey)); err != nil || c.conns[m] == nil {
			return err // a new connection would lack the WATCH
		}
	} else {
		wait.Sleep(ctx, Between(c.Random, 0, 4*c.w.Pause+time.Millisecond))
	}

	t := &history.Transaction{Checks: []history.Condition{*watched}, Then: c.puts([]string{writtenKey})}
	return c.exchange(m, []redisCommand{c.transactionCommand(history.UnitOf(writtenKey), t)})
}

func (s *Session) setAndDelete(key string) []redisCommand {
	return []redisCommand{
		s.plainCommand(history.Operation{Kind: history.Put, Key: key, Value: s.NewValue()}),
		s.plainCommand(history.Operation{Kind: history.Delete, Key: key}),
	}
}

// drawPipeline returns commands for the keys of a bundle. mayCombine allows commands with several keys.
func (s *Session) drawPipeline(b bundle, mayWrite, mayCombine bool) (commands []redisCommand) {
	length := 1 + s.Random.IntN(3)
	if s.Random.IntN(4) == 0 {
		length = 4 + s.Random.IntN(9)
	}

	// The servers treat pipelines that only read, or only write, differently from mixed ones.
	writePercent := []int{0, 30, 60, 100}[s.Random.IntN(4)]
	for len(commands) < length {
		keys := s.drawKeys(b)
		isWrite := mayWrite && s.Random.IntN(100) < writePercent
		isCombined := mayCombine && s.Random.IntN(3) == 0
		switch {
		case isWrite && isCombined:
			commands = append(commands, s.drawCombinedWrite(b, keys[:2+s.Random.IntN(2)]))
		case isWrite:
			commands = append(commands, s.drawWrites(b, keys[0])...)
		case isCombined:
			commands = append(commands, s.drawCombinedRead(b, append(keys, b.counter())[:2+s.Random.IntN(3)]))
		default:
			key := append(keys, b.counter())[s.Random.IntN(len(keys)+1)]
			commands = append(commands, s.plainCommand(history.Operation{Kind: history.Get, Key: key}))
		}
	}
	return commands
}

// drawWrites returns a write of one key, or two writes that set a key and delete it again.
func (s *Session) drawWrites(b bundle, key string) []redisCommand {
	put := history.Operation{Kind: history.Put, Key: key, Value: s.NewValue()}
	switch s.Random.IntN(8) {
	case 0:
		return []redisCommand{s.plainCommand(history.Operation{Kind: history.Increment, Key: b.counter(), Delta: 1})}
	case 1:
		return []redisCommand{s.drawCommand(history.Operation{Kind: history.Delete, Key: key})}
	case 2:
		return s.setAndDelete(key)
	case 3:
		put.Kind = history.Create
		return []redisCommand{s.plainCommand(put)}
	case 4:
		return []redisCommand{s.drawCommand(put)}
	}
	return []redisCommand{s.plainCommand(put)}
}

// drawCombinedRead returns an EXISTS, an MGET, or a MULTI that only reads.
func (s *Session) drawCombinedRead(b bundle, keys []string) redisCommand {
	if s.Random.IntN(4) == 0 {
		return countingCommand(b, "EXISTS", &history.Transaction{Counted: keys})
	}

	t := &history.Transaction{}
	for _, key := range keys {
		t.Then = append(t.Then, history.Operation{Kind: history.Get, Key: key})
	}
	return s.transactionCommand(b.unit(), t)
}

// drawCombinedWrite returns a DEL, a script that fails, an MSET or a MULTI.
func (s *Session) drawCombinedWrite(b bundle, keys []string) redisCommand {
	switch s.Random.IntN(3) {
	case 0:
		t := &history.Transaction{Counted: keys}
		for _, key := range keys {
			t.Then = append(t.Then, history.Operation{Kind: history.Delete, Key: key, Blind: true})
		}
		return countingCommand(b, "DEL", t)
	case 1:
		return s.drawFailingScript(b, keys)
	}
	return s.transactionCommand(b.unit(), &history.Transaction{Then: s.puts(keys)})
}

// puts returns operations that give keys the same new value.
func (s *Session) puts(keys []string) (operations []history.Operation) {
	value := s.NewValue()
	for _, key := range keys {
		operations = append(operations, history.Operation{Kind: history.Put, Key: key, Value: value, Blind: true})
	}
	return operations
}

// countingCommand returns a command whose reply is the number of its keys that had a value.
func countingCommand(b bundle, name string, t *history.Transaction) redisCommand {
	note := func(o *history.Operation, r redistest.Reply) bool {
		count, err := strconv.Atoi(r.Text)
		o.Transaction.Existing = count
		return r.Type == ':' && err == nil
	}
	return redisCommand{Operation: transaction(b.unit(), t), words: append([]string{name}, t.Counted...), note: note}
}

// keysCommand returns a KEYS for the keys of a bundle.
func keysCommand(b bundle) redisCommand {
	note := func(o *history.Operation, r redistest.Reply) bool {
		seen := map[string]bool{}
		for _, key := range r.Items {
			if seen[key.Text] || !o.Page.Covers(key.Text) {
				return false
			}
			seen[key.Text] = true
			o.Page.Items = append(o.Page.Items, history.Item{Key: key.Text})
		}
		return r.Type == '*' && !r.IsNull
	}
	list := history.Operation{Kind: history.List, Page: &history.Page{Prefix: string(b), IsSnapshot: true}}
	return redisCommand{Operation: list, words: []string{"KEYS", string(b) + "*"}, note: note}
}

// plannedError is the text with which a script fails after its writes.
const plannedError = "the script fails as planned"

func isPlannedError(r redistest.Reply) bool {
	return r.Code() != "" && strings.Contains(r.Text, plannedError)
}

// drawFailingScript returns a script that writes keys, and then returns or raises an error. Its writes must stay.
func (s *Session) drawFailingScript(b bundle, keys []string) redisCommand {
	t := &history.Transaction{Then: s.puts(keys)}
	failure := []string{"return redis.error_reply", "error"}[s.Random.IntN(2)]
	script := fmt.Sprintf("for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end %s('ERR %s')", failure, plannedError)
	c := redisCommand{
		Operation: transaction(b.unit(), t),
		words:     slices.Concat([]string{"EVAL", script, strconv.Itoa(len(keys))}, keys, []string{t.Then[0].Value}),
		note:      func(_ *history.Operation, r redistest.Reply) bool { return isPlannedError(r) },
	}

	if s.Random.IntN(4) == 0 {
		c.queued = [][]string{{"MULTI"}, c.words}
		c.words = []string{"EXEC"}
		c.note = func(_ *history.Operation, r redistest.Reply) bool {
			return len(r.Items) == 1 && isPlannedError(r.Items[0])
		}
	}
	return c
}
