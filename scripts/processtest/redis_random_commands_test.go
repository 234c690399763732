package processtest

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// expiryStep is the distance in seconds between any two valid expiry times of a run. Replies are rounded to
// it, so that no reply depends on how long the test takes.
const expiryStep = 10_000

var (
	keysOfOneSlot   = []string{"{a}1", "{a}2", "x{a}\x00\r\n"}
	keysOfAnySlot   = append([]string{"b", "[c]*", "\xff"}, keysOfOneSlot...)
	badIntegers     = []string{"", "abc", "1.5", " 1", "1 ", "+1", "01", "-0", "9223372036854775808"}
	integers        = []string{"0", "1", "-1", "2", "-3", "7", "-100", "100", "9223372036854775807", "-9223372036854775808"}
	floats          = []string{"0", "1", "-1", "0.1", "-2.5", "1e2", "5.0E1", ".5", "3.", "+1", "0x10", "inf", "-inf", "nan", "", " 1", "1 ", "1_0", "1e", "abc"}
	awkwardValues   = slices.Concat(integers, badIntegers, []string{"a\r\nb", "\x00\xff", "1e2", strings.Repeat("long", 300)})
	awkwardPatterns = []string{"*", "?", "{a}*", "*[12]", "*[^1]", "[a-c]", "[c-a]", `\[c\]\*`, "[[]*", "*[", "[b", `*\`, "[]", "[^]", "**b**", "{a}?", "b", `[\b]`, "x*\n", ""}
)

// Forms of commands. A word in lower case stands for a random argument.
var (
	formsWithKeys = []string{
		"GET key", "GET key", "SET key value", "SET key integer", "SET key value option", "SET key value option option", "SET key value option option option",
		"SETNX key value", "SETEX key seconds value", "PSETEX key millis value", "GETSET key value", "GETDEL key",
		"GETEX key", "GETEX key option", "GETEX key option option", "GETRANGE key integer integer", "SETRANGE key offset value",
		"MGET key key key", "MSET key value key value", "MSETNX near value near value", "STRLEN key", "APPEND key value",
		"INCR key", "DECR key", "INCRBY key integer", "DECRBY key integer", "INCRBYFLOAT key float",
		"DEL key", "DEL key key", "UNLINK key key", "EXISTS key key key", "TOUCH key key", "TYPE key", "RENAME near near",
		"TTL key", "PTTL key", "EXPIRETIME key", "PERSIST key", "EXPIRE key seconds", "EXPIRE key seconds condition",
		"PEXPIRE key millis condition condition", "EXPIREAT key at condition", "PEXPIREAT key millisAt",
	}
	formsForHashes = []string{
		"HSET key field value", "HSET key field integer field value", "HMSET key field float field value", "HSETNX key field value", "HDEL key field field",
		"HGET key field", "HMGET key field field", "HGETALL key", "HKEYS key", "HVALS key", "HLEN key", "HEXISTS key field", "HSTRLEN key field",
		"HINCRBY key field integer", "HINCRBYFLOAT key field float", "HSCAN key 0 MATCH pattern", "HSCAN key 0 COUNT integer", "HRANDFIELD key index WITHVALUES",
	}
	formsForLists = []string{
		"LPUSH key field value field", "RPUSH key field field field field", "LPUSHX key field", "RPUSHX key field value", "LPOP key", "RPOP key", "LPOP key index", "RPOP key integer",
		"LLEN key", "LINDEX key integer", "LRANGE key integer integer", "LTRIM key index integer", "LSET key integer value", "LINSERT key side field value", "LREM key index field",
		"LPOS key field", "LPOS key field search index", "LPOS key field search index search index", "LMOVE near near end end", "RPOPLPUSH near near",
	}
	formsInMulti      = slices.Concat(formsWithKeys, []string{"PING", "PING value", "ECHO value", "UNWATCH", "MULTI", "WATCH near"})
	formsOutsideMulti = slices.Concat(formsWithKeys, []string{
		"PING", "PING value", "ECHO value", "UNWATCH", "EXEC", "DISCARD", "SELECT 0", "KEYS pattern", "CLIENT SETNAME pattern", "CLIENT GETNAME",
		"SCAN x", "SCAN 0 COUNT 0", "SCAN 0 COUNT x", "SCAN 0 MATCH", "FLUSHDB X", "WAIT 0 0", "WAIT X 0", "WAIT 0 -1", "HELLO 4",
		"COMMAND GETKEYS MSET key value key value",
	})
	setOptions = []string{"NX", "XX", "GET", "Get", "KEEPTTL", "PERSIST", "EX seconds", "PX millis", "EXAT at", "PXAT millisAt", "FOO"}
)

// randomCommands makes pipelines from a seed.
type randomCommands struct {
	*rand.Rand
	start   int64    // Unix time in seconds
	favored []string // half of the commands have these forms, so that most find a value of their type
	steps   []int    // the multiples of expiryStep that no command has used
}

func newRandomCommands(seed uint64) *randomCommands {
	r := rand.New(rand.NewPCG(seed, 0))
	favored := [][]string{formsWithKeys, formsForHashes, formsForLists, formsWithKeys, slices.Concat(formsForHashes, formsForLists)}
	return &randomCommands{r, time.Now().Unix(), favored[seed%5], r.Perm(5000)}
}

func (g *randomCommands) pick(from ...string) string { return from[g.IntN(len(from))] }

// pipeline returns commands that leave no transaction open, and then read all keys.
func (g *randomCommands) pipeline() (commands [][]string) {
	for range 1 + g.IntN(12) {
		if g.IntN(5) > 0 {
			commands = append(commands, g.command(formsOutsideMulti, keysOfAnySlot))
			continue
		}
		// WATCH does not notice that a missing key was set and deleted again, also by a SET with a past time.
		between := g.command(formsWithKeys, keysOfOneSlot)
		if g.IntN(3) == 0 && !slices.Contains(between, "EXAT") && !slices.Contains(between, "PXAT") {
			commands = append(commands, g.expand("WATCH near near", nil), between)
		}
		commands = append(commands, []string{"MULTI"})
		for range g.IntN(6) {
			commands = append(commands, g.command(formsInMulti, keysOfOneSlot))
		}
		commands = append(commands, []string{g.pick("EXEC", "EXEC", "EXEC", "EXEC", "DISCARD")})
	}
	// MGET makes Redis remove expired keys, which its DBSIZE would count.
	commands = append(commands, append([]string{"MGET"}, keysOfAnySlot...), []string{"DBSIZE"})
	for _, key := range keysOfAnySlot {
		commands = append(commands, []string{"TTL", key}, []string{"HGETALL", key}, []string{"LRANGE", key, "0", "-1"})
	}
	return commands
}

// command returns a command of one of the forms. Some have an argument too few or too many.
func (g *randomCommands) command(forms, keys []string) []string {
	args := g.expand(g.pick(g.pick(forms...), g.pick(g.favored...)), keys)
	switch n := g.IntN(40); {
	case strings.HasSuffix(args[0], "INCRBYFLOAT") && runtime.GOARCH != "amd64": // Redis's precision depends on the CPU
		return g.command(forms, keys)
	case args[0] == "SELECT": // after a failed SELECT, only Holdfast rejects commands
		return args
	case n >= 32 && comparesScripts:
		return g.script()
	case n == 0 && len(args) > 1:
		return args[:len(args)-1]
	case n == 1:
		return append(args, keysOfOneSlot[0])
	}
	return args
}

func (g *randomCommands) expand(form string, keys []string) (args []string) {
	choices := map[string][]string{
		"key": keys, "near": keysOfOneSlot, "value": awkwardValues, "float": floats, "pattern": awkwardPatterns,
		"integer":   slices.Concat(integers, integers, integers, badIntegers),
		"field":     {"b", "1", "\xff", "base64:Yg==", `"\`},
		"index":     {"0", "1", "2", "5", "-1", "-2", "-9", "x"},
		"side":      {"BEFORE", "AFTER", "after", "FOO"},
		"end":       {"LEFT", "RIGHT", "left", "right", "FOO"},
		"search":    {"RANK", "COUNT", "MAXLEN"},
		"offset":    {"0", "1", "5", "40", "-1", "x", "536870913"},
		"condition": {"NX", "XX", "GT", "LT", "gt", "FOO"},
	}
	for word := range strings.FieldsSeq(form) {
		switch word {
		case "option":
			args = append(args, g.expand(g.pick(setOptions...), keys)...)
		case "seconds":
			args = append(args, g.expiry(0, 1))
		case "millis":
			args = append(args, g.expiry(0, 1000))
		case "at":
			args = append(args, g.expiry(g.start, 1))
		case "millisAt":
			args = append(args, g.expiry(g.start, 1000))
		default:
			if from, ok := choices[word]; ok {
				word = g.pick(from...)
			}
			args = append(args, word)
		}
	}
	return args
}

// expiry returns a time that is invalid, past, or hours away.
func (g *randomCommands) expiry(origin, perSecond int64) string {
	switch n := g.IntN(16); {
	case n == 0:
		return g.pick(badIntegers...)
	case n == 1:
		return g.pick("0", "-1", "-100")
	case n == 2 && origin > 0:
		return "1"
	case n == 3 && perSecond == 1:
		return g.pick("9223372036854775807", "-9223372036854775808")
	}
	step := int64(g.steps[0] + 1)
	g.steps = g.steps[1:]
	return fmt.Sprint((origin + step*expiryStep) * perSecond)
}

// normalize returns a reply without what may differ: what HELLO says of the server, the pages of SCAN, the order of keys,
// random fields, and the last digits of times. queued are the commands whose replies EXEC returns.
func (g *randomCommands) normalize(command []string, queued [][]string, r redistest.Reply) string {
	var elements []string
	n := int64(r.Int())
	switch name := unwrap(command)[0]; {
	case strings.HasPrefix(r.Text, "ERR string exceeds maximum allowed size"): // each names its own limit
		return "too large"
	case r.IsNull:
		return fmt.Sprintf("%cnil", r.Type)
	case (name == "HELLO" || name == "SCAN") && r.Code() == "":
		return string(r.Type)
	case name == "EXEC" && r.Type == '*' && len(r.Items) == len(queued):
		for i, element := range r.Items {
			elements = append(elements, g.normalize(queued[i], nil, element))
		}
	case name == "HRANDFIELD" && r.Code() == "":
		for _, element := range r.Items {
			elements = append(elements, fmt.Sprint(element.Type, len(element.Items)))
		}
	case name == "KEYS" && r.Type == '*':
		for _, element := range r.Items {
			elements = append(elements, element.String())
		}
		slices.Sort(elements)
	case r.Type == ':' && n > 0 && (name == "TTL" || name == "PTTL" || name == "EXPIRETIME"):
		seconds := map[string]int64{"TTL": n, "PTTL": n / 1000, "EXPIRETIME": n - g.start}[name]
		return fmt.Sprint((seconds+expiryStep/2)/expiryStep, " steps")
	default:
		return r.String()
	}
	return fmt.Sprintf("%c%v", r.Type, elements)
}
