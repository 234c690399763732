package processtest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"time"
)

// step is a command of a pipeline.
type step struct {
	args    []string
	command []string // what a wrapper runs, or args
	role    role
}

// role says what the reply of a step means for a neighbor with a random reply.
type role int

const (
	ordinary role = iota
	before        // the reply has what the next command chooses from
	after         // the reply has what SPOP has left
)

func plain(args ...string) step { return step{args: args, command: args} }

func (s step) isInScript() bool { return len(s.args) > len(s.command) }

func (s step) as(r role) step {
	s.role = r
	return s
}

// nameOf returns the name that COMMAND has for a command.
func nameOf(command []string) string {
	name := strings.ToLower(command[0])
	if len(command) > 1 && slices.Contains([]string{"client", "command", "script", "function"}, name) {
		return name + "|" + strings.ToLower(command[1])
	}
	return name
}

// isAMD64 is false where the servers have another long double, and convert large numbers of Lua to other integers.
const isAMD64 = runtime.GOARCH == "amd64"

// randomCommands makes pipelines from a seed.
type randomCommands struct {
	*rand.Rand
	start    int64    // Unix time in seconds
	forms    []string // those of one type occur several times, so that their commands meet each other's results
	isLarge  bool     // some collections exceed Valkey's compact encodings
	expiries int64    // counts the valid expiry times
}

func newRandomCommands(seed uint64) *randomCommands {
	g := &randomCommands{Rand: rand.New(rand.NewPCG(seed, 0)), start: time.Now().Unix(), isLarge: seed%5 == 0}
	types := slices.Sorted(maps.Keys(formsByType))
	for _, name := range append(types, slices.Repeat([]string{g.pick(types...)}, 3)...) {
		g.forms = append(g.forms, formsByType[name]...)
	}
	return g
}

func (g *randomCommands) pick(from ...string) string { return from[g.IntN(len(from))] }

func (g *randomCommands) oneIn(n int) bool { return g.IntN(n) == 0 }

// pipeline returns commands that leave no transaction open.
func (g *randomCommands) pipeline() []step {
	steps := []step{plain("HELLO", g.pick("2", "3"))}
	if g.oneIn(4) {
		steps = append(steps, plain(g.expand("SELECT database")...))
	}
	for _, form := range fillingForms {
		steps = append(steps, plain(g.expand(form)...))
	}
	if g.isLarge {
		steps = append(steps, g.largeCollection())
	}

	for range 1 + g.IntN(40) {
		switch n := g.IntN(200); {
		case n == 0:
			steps = append(steps, g.rareCommand()...)
		case n < 10:
			steps = append(steps, g.command(formsOutsideMulti, false)...)
		case n < 50:
			steps = append(steps, g.transaction()...)
		default:
			steps = append(steps, g.nestableCommand()...)
		}
	}
	return steps
}

// largeCollection returns a command that adds more elements than a listpack or an intset of Valkey holds.
func (g *randomCommands) largeCollection() step {
	form := g.pick("HSET hash", "RPUSH list", "SADD set", "ZADD zset")
	args := g.expand(form)
	prefix := g.pick("m", "")
	for i := range 520 + g.IntN(100) {
		member := fmt.Sprint(prefix, i)
		switch form {
		case "HSET hash":
			args = append(args, member, fmt.Sprint(g.IntN(9)))
		case "ZADD zset":
			args = append(args, fmt.Sprint(float64(g.IntN(400)-200)/7), member)
		default:
			args = append(args, member)
		}
	}
	return plain(args...)
}

func (g *randomCommands) rareCommand() []step {
	steps := []step{plain(g.expand(g.pick(rareForms...))...)}
	if steps[0].args[0] == "SCRIPT" {
		steps = append(steps, plain("EVALSHA", digestOf(constantScript), "0"))
		steps = append(steps, loadScripts()...)
	}
	return steps
}

func (g *randomCommands) transaction() (steps []step) {
	if g.oneIn(2) {
		between := g.nestableCommand()
		if g.oneIn(3) {
			between = append(between, g.nestableCommand()...)
		}
		watch := g.expand("WATCH key")
		if g.oneIn(10) { // the key is missing before and afterwards
			watch = []string{"WATCH", "passing"}
			between = append(between, plain("SET", "passing", "v"), plain("DEL", "passing"))
		}
		for _, s := range between {
			watch = append(watch, keysOf(s.command)...)
		}
		steps = append([]step{plain(watch...)}, between...)
	}

	steps = append(steps, plain("MULTI"))
	var selects []step
	for range g.IntN(10) {
		if g.oneIn(100) {
			selects = []step{plain(g.expand("SELECT database")...)}
			steps = append(steps, selects...)
		}
		steps = append(steps, g.nestableCommand()...)
	}

	end := plain("EXEC")
	if g.oneIn(15) {
		end = plain("DISCARD")
	}
	return slices.Concat(steps, []step{end}, selects) // a SELECT in an aborted transaction counts as failed
}

// nestableCommand returns a command that MULTI can queue, with its neighbors.
func (g *randomCommands) nestableCommand() []step {
	if g.oneIn(20) {
		return g.command(formsOutsideScripts, false)
	}
	return g.command(g.forms, isAMD64 && g.oneIn(6))
}

// command returns a command of one of the forms, with the neighbors that make its reply and its effect comparable.
func (g *randomCommands) command(forms []string, isInScript bool) []step {
	args := g.expand(g.pick(forms...))
	if strings.HasSuffix(args[0], "INCRBYFLOAT") && !isAMD64 {
		return nil
	}
	if g.oneIn(25) {
		args = g.damage(args)
	}

	s := plain(args...)
	if isInScript {
		s = g.wrap(args)
	}

	if args[0] == "RANDOMKEY" {
		return []step{plain("KEYS", "*").as(before), s}
	}
	if len(args) == 1 {
		return []step{s}
	}
	switch key := args[1]; {
	case args[0] == "SPOP": // the servers pop different members, so the set cannot stay
		return []step{plain("SMEMBERS", key).as(before), s, plain("SMEMBERS", key).as(after), plain("TTL", key), plain("DEL", key)}
	case args[0] == "DELIFEQ" && len(args) == 3 && g.oneIn(3): // the value rarely matches by chance
		return []step{plain("SET", key, args[2], "XX"), s}
	case args[0] == "MOVE" && len(args) == 3 && g.oneIn(4): // the usual keys are mostly in both databases, or in neither
		fresh := fmt.Sprint("fresh", g.IntN(1000))
		return []step{plain("SET", fresh, "v"), plain("MOVE", fresh, args[2])}
	case args[0] == "MSETEX": // Valkey stores values with a past time, and DBSIZE counts them until they are read
		return []step{s, plain(append([]string{"MGET", "spare"}, keysOf(args)...)...)}
	case args[0] == "SRANDMEMBER":
		return []step{plain("SMEMBERS", key).as(before), s}
	case args[0] == "HRANDFIELD":
		return []step{plain("HGETALL", key).as(before), s}
	case args[0] == "ZRANDMEMBER":
		return []step{plain("ZRANGE", key, "0", "-1", "WITHSCORES").as(before), s}
	case slices.Contains(args, "BY"):
		return []step{plain("TYPE", key).as(before), s}
	case strings.Contains(args[0], "LEX") || slices.Contains(args, "BYLEX"): // such a range is defined only for equal scores
		if args[0] == "ZRANGESTORE" {
			key = args[2]
		}
		return []step{plain("ZUNIONSTORE", key, "1", key, "WEIGHTS", "0"), s}
	}
	return []step{s}
}

// damage removes an argument, adds one, or replaces one.
func (g *randomCommands) damage(args []string) []string {
	fixed := 1 + strings.Count(nameOf(args), "|")
	switch n := g.IntN(3); {
	case args[0] == "EVAL" || args[0] == "COMMAND":
	case n == 0 || len(args) == fixed:
		return append(args, "spare")
	case n == 1:
		return args[:len(args)-1]
	case !slices.Contains(args, "#"): // another word would be a pattern of SORT
		args[fixed+g.IntN(len(args)-fixed)] = g.pick(wrongWords...)
	}
	return args
}

var wrongWords = []string{"FOO", "0", "1.5"}

var countsBySuffix = map[byte][]int{'?': {0, 1}, '*': {0, 0, 0, 1, 1, 1, 2, 3}, '+': {1, 1, 1, 2, 2, 3}}

// expand returns random arguments of a form.
func (g *randomCommands) expand(form string) (args []string) {
	for word := range strings.FieldsSeq(form) {
		count := 1
		if counts := countsBySuffix[word[len(word)-1]]; counts != nil && len(word) > 1 {
			count = counts[g.IntN(len(counts))]
			word = word[:len(word)-1]
		}
		for range count {
			args = append(args, g.expandWord(word)...)
		}
	}
	return args
}

func (g *randomCommands) expandWord(word string) []string {
	switch {
	case phrases[word] != nil:
		return g.expand(g.pick(phrases[word]...))
	case words[word] != nil:
		word = g.pick(words[word]...)
	case keysByType[word] != nil && g.oneIn(25): // the key probably has a wrong type
		word = g.pick(keysByType["key"]...)
	case keysByType[word] != nil:
		word = g.pick(keysByType[word]...)
	case word == "seconds":
		word = g.expiry(0, 1)
	case word == "millis":
		word = g.expiry(0, 1000)
	case word == "at":
		word = g.expiry(g.start, 1)
	case word == "millisAt":
		word = g.expiry(g.start, 1000)
	case word[0] >= 'a':
		panic("a form has the unknown word " + word)
	}
	return []string{word}
}

// expiry returns a time that is invalid, past, or hours away from now and from all other times of the seed. So no
// outcome depends on how long the test takes.
func (g *randomCommands) expiry(origin, perSecond int64) string {
	switch n := g.IntN(24); {
	case n == 0:
		return g.pick(badIntegers...)
	case n == 1:
		return g.pick("0", "-1", "-100")
	case n == 2 && origin > 0:
		return "1"
	case n == 3 && perSecond == 1:
		return g.pick("9223372036854775807", "-9223372036854775808")
	}
	const stepSeconds, steps, stride = 10_000, 30_011, 18_553 // steps is a prime, and all of them take less than ten years
	g.expiries++
	return fmt.Sprint((origin + g.expiries*stride%steps*stepSeconds) * perSecond)
}
