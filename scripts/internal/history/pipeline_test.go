package history

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// The keys a and b of these tests are one unit, but have no hash tag.

func set(name, value string) Operation {
	return Operation{Kind: Put, Key: "(u)" + name, Value: value, Blind: true}
}

func remove(name string) Operation { return Operation{Kind: Delete, Key: "(u)" + name, Blind: true} }

// get returns a read that finds a value; "": no value.
func get(name, value string) Operation {
	return Operation{Kind: Get, Key: "(u)" + name, Found: value != "", Read: value}
}

func atomically(t Transaction) Operation {
	return Operation{Kind: Transact, Key: "(u)", Transaction: &t}
}

func unanswered(o Operation) Operation {
	o.IsUnanswered = true
	return with(Unknown, o)
}

// pipeline returns commands that a client sends together.
func pipeline(client, from, to int, commands ...Operation) []Operation {
	for i := range commands {
		commands[i] = at(from, to, commands[i])
		commands[i].Client = client
		commands[i].Pipeline = from + 1
		commands[i].Turn = i + 1
	}
	return commands
}

// oneByOne returns commands of a client that waits for each reply.
func oneByOne(client, from int, commands ...Operation) []Operation {
	for i := range commands {
		commands[i] = at(from+2*i, from+2*i+1, commands[i])
		commands[i].Client = client
	}
	return commands
}

func TestCheckRedisGuarantees(t *testing.T) {
	t.Parallel()
	both := pipeline(1, 0, 50, set("a", "1"), set("b", "1"))
	broken := pipeline(1, 0, 5, unanswered(set("a", "1")), unanswered(set("b", "1")))
	inDoubt := pipeline(1, 0, 5, with(Unknown, set("a", "1")), set("b", "1"))
	mset := pipeline(1, 0, 50, atomically(Transaction{Then: []Operation{set("a", "1"), set("b", "1")}}))
	mget := func(a, b string) Operation {
		return atomically(Transaction{Then: []Operation{get("a", a), get("b", b)}})
	}
	count := func(existing int, then ...Operation) Operation {
		return atomically(Transaction{Counted: []string{"(u)a", "(u)b"}, Existing: existing, Then: then})
	}
	del := func(client, existing int) []Operation {
		return oneByOne(client, 60, count(existing, remove("a"), remove("b")))
	}
	watch := oneByOne(1, 10, Operation{Kind: Get, Key: "(u)a", IsWatch: true})
	exec := func(isExact bool) []Operation {
		check := Condition{Key: "(u)a", Absent: true, IsWatched: isExact}
		return oneByOne(1, 50, atomically(Transaction{Checks: []Condition{check}, Then: []Operation{set("b", "1")}}))
	}

	type clients = [][]Operation
	for name, c := range map[string]struct {
		history clients
		good    bool
	}{
		"only the first write is seen":  {clients{both, oneByOne(2, 10, get("a", "1"), get("b", ""))}, true},
		"only the second write is seen": {clients{both, oneByOne(2, 10, get("b", "1"), get("a", ""))}, false},
		"separate pipelines have no order": {clients{pipeline(1, 0, 50, set("a", "1")), pipeline(1, 1, 50, set("b", "1")),
			oneByOne(2, 10, get("b", "1"), get("a", ""))}, true},
		"one of two clients sees the other": {clients{pipeline(1, 0, 5, set("a", "1"), get("b", "")),
			pipeline(2, 0, 5, set("b", "1"), get("a", "1"))}, true},
		"neither of two clients sees the other": {clients{pipeline(1, 0, 5, set("a", "1"), get("b", "")),
			pipeline(2, 0, 5, set("b", "1"), get("a", ""))}, false},
		"the second read is newer": {clients{mset, pipeline(2, 0, 50, get("a", ""), get("b", "1"))}, true},
		"the second read is older": {clients{mset, pipeline(2, 0, 50, get("a", "1"), get("b", ""))}, false},
		"a rejected command leaves the others in order": {clients{
			pipeline(1, 0, 50, set("a", "1"), with(NotApplied, set("a", "2")), set("b", "1")),
			oneByOne(2, 10, get("b", "1"), get("a", ""))}, false},

		"a crash applies nothing":               {clients{broken, oneByOne(2, 10, mget("", ""))}, true},
		"a crash applies a prefix":              {clients{broken, oneByOne(2, 10, mget("1", ""))}, true},
		"a crashed pipeline is applied late":    {clients{broken, oneByOne(2, 10, mget("", ""), mget("1", "1"))}, true},
		"a crash applies only the second write": {clients{broken, oneByOne(2, 10, mget("", "1"))}, false},
		"a crash applies a delete that changes nothing": {clients{
			pipeline(1, 0, 5, unanswered(remove("a")), unanswered(set("b", "1"))), oneByOne(2, 10, mget("", "1"))}, true},
		"an unanswered creation fails, although the value might have expired": {clients{
			oneByOne(1, 0, Operation{Kind: Put, Key: "(u)a", Value: "0", TTL: time.Second}),
			pipeline(1, 2, 5, unanswered(Operation{Kind: Create, Key: "(u)a", Value: "1"}), unanswered(set("b", "1"))),
			oneByOne(2, 10, mget("0", "1"))}, true},
		"an unknown write is applied in its turn":  {clients{inDoubt, oneByOne(2, 10, mget("1", "1"))}, true},
		"an unknown write is skipped":              {clients{inDoubt, oneByOne(2, 10, mget("", "1"))}, true},
		"an unknown write follows a later command": {clients{inDoubt, oneByOne(2, 10, mget("", "1"), mget("1", "1"))}, false},
		"an unknown write precedes an earlier command": {clients{pipeline(1, 0, 50, set("a", "1"), with(Unknown, set("b", "1"))),
			oneByOne(2, 10, mget("", "1"))}, false},

		"MGET shows half of an MSET":    {clients{mset, oneByOne(2, 10, mget("1", ""))}, false},
		"EXISTS counts all of an MSET":  {clients{mset, oneByOne(2, 10, count(0), count(2))}, true},
		"EXISTS counts half of an MSET": {clients{mset, oneByOne(2, 10, count(1))}, false},
		"one DEL deletes both keys":     {clients{mset, del(2, 2), del(3, 0)}, true},
		"two DELs delete one key each":  {clients{mset, del(2, 1), del(3, 1)}, false},
		"a list reads each partition at another moment": {clients{mset,
			oneByOne(2, 10, page(Page{}, "(u)b=1"))}, true},
		"a restored point has only the second write": {clients{both,
			oneByOne(2, 10, page(Page{IsRestored: true}, "(u)b=1"))}, false},

		"a watched key stays missing":       {clients{watch, oneByOne(2, 20, remove("a"), get("a", "")), exec(true)}, true},
		"a key changes before its WATCH":    {clients{watch, oneByOne(2, 0, set("a", "1"), remove("a")), exec(true)}, true},
		"a watched key is set and deleted":  {clients{watch, oneByOne(2, 20, set("a", "1"), remove("a")), exec(true)}, false},
		"an inexact WATCH may miss a value": {clients{watch, oneByOne(2, 20, set("a", "1"), remove("a")), exec(false)}, true},
		"another client's WATCH does not count": {clients{watch,
			oneByOne(2, 20, set("a", "1"), remove("a"), Operation{Kind: Get, Key: "(u)a", IsWatch: true}), exec(true)}, false},
	} {
		want := porcupine.Illegal
		if c.good {
			want = porcupine.Ok
		}
		v := Check(slices.Concat(c.history...), 10*time.Second, filepath.Join(t.TempDir(), "visualization.html"))
		if v.Result != want {
			t.Errorf("%s: got %v, want %v", name, v.Result, want)
		}
	}
}

// The pipelines of many clients wait for the same failover, and then run interleaved. Each history is correct, so the
// shortcuts of the search must not lose its order.
func TestStalledPipelinesAreDecided(t *testing.T) {
	t.Parallel()
	const clients, commands = 12, 60
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		values := map[string]string{}
		sent := make([][]Operation, clients)
		for i := range commands {
			key := string(rune('a' + random.IntN(3)))
			command := get(key, values[key])
			if random.IntN(3) == 0 {
				values[key] = strconv.Itoa(i)
				command = set(key, values[key])
			}
			client := random.IntN(clients)
			sent[client] = append(sent[client], command)
		}

		var history []Operation
		for client := range sent {
			history = append(history, pipeline(client, client, 100, sent[client]...)...)
		}
		if v := Check(history, time.Minute, filepath.Join(t.TempDir(), "visualization.html")); !v.Good() {
			t.Fatalf("seed %d: got %v, want %v", seed, v.Result, porcupine.Ok)
		}
	}
}
