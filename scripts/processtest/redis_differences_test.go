package processtest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// difference is a row of the table of differences in docs/reference/redis-commands.md.
type difference struct {
	name string
	// example has commands, and the last one gets different replies. Semicolons separate the commands, and spaces their
	// arguments. A difference that shows only by chance has none.
	example string
	// explains reports whether the difference accounts for two unequal replies. If it is nil, the random commands avoid
	// the difference.
	explains func(c *comparison, p replyPair) bool
}

var differences = []difference{
	{"order", "SADD s 2 1; SMEMBERS s", (*comparison).differInOrder},
	{"random choices", "", (*comparison).differInChoice},
	{"pages", "SADD s " + strings.Repeat("x", 65) + " a b c d e f g h i j k l m n o p q r s t u v w x y z; SSCAN s 0 COUNT 1", (*comparison).differInPage},
	{"digits of scores", "ZADD z 1e23 a; ZSCORE z a", nil},
	{"lexicographical ranges", "", nil},
	{"times", "", (*comparison).differInTime},
	{"expired keys", "", func(c *comparison, p replyPair) bool {
		return p.name == "dbsize" && c.hasExpired && p.got.Int() == p.want.Int()+1
	}},
	{"descriptions", "HELLO 2", func(_ *comparison, p replyPair) bool { return p.name == "hello" && p.got.Type == p.want.Type }},
	{"words of errors", "EVALSHA " + digestOf("unknown") + " 0", (*comparison).differInWords},
	{"bugs of Valkey", "RPUSH l a; LSET l 4294967296 b", nil},
	{"limits", "SET k v EX 400000000", nil},
	{"missing commands", "SETBIT k 1 1", nil},
	{"expiry of fields", "HSETEX h EX 100 FIELDS 1 f v", nil},
	{"patterns of SORT", "RPUSH l 1; SORT l BY w*", nil},
	{"commands in MULTI", "MULTI; DBSIZE", nil},
	{"MULTI or WATCH in MULTI", "MULTI; WATCH k; EXEC", nil},
	{"failed SELECT", "SELECT 16; GET k", nil},
	{"undeclared keys", "EVAL return(redis.call('get','k')) 0", nil},
	{"commands in scripts", "EVAL return(redis.call('dbsize')) 0", nil},
	{"unknown digest in MULTI", "MULTI; EVALSHA " + digestOf("unknown") + " 0; EXEC", nil},
	{"Lua", "EVAL return(redis.call('echo',0.1)) 0", nil},
	{"replicas", "SET k v; WAITAOF 1 0 0", nil},
	{"passwords", "AUTH any", nil},
}

func TestDifferencesAreDocumented(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/redis-commands.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Differences from Valkey\n")
	section, _, _ = strings.Cut(section, "\n## ")
	_, rows, _ := strings.Cut(section, "---|\n")

	var documented, known []string
	for _, row := range regexp.MustCompile(`(?m)^\| (.*?) \|`).FindAllStringSubmatch(rows, -1) {
		documented = append(documented, row[1])
	}
	for _, d := range differences {
		known = append(known, d.name)
	}
	if !slices.Equal(documented, known) {
		t.Errorf("the table of differences in redis-commands.md has the rows\n%q, want\n%q", documented, known)
	}
}

// A difference that has vanished must leave the table.
func TestDifferencesExist(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	valkey := startValkey(t)
	node := startComparedNode(t)
	for _, d := range differences {
		if d.example == "" {
			continue
		}
		commands := [][]string{{"FLUSHALL"}}
		for command := range strings.SplitSeq(d.example, ";") {
			commands = append(commands, strings.Fields(command))
		}
		got := dialCompared(t, node).pipeline(commands...)[len(commands)-1]
		if want := dialCompared(t, valkey).pipeline(commands...)[len(commands)-1]; isEqual(got, want) {
			t.Errorf("%s: both servers reply %s to %s", d.name, got, d.example)
		}
	}
}

// replyPair has the replies of Holdfast and Valkey to a step.
type replyPair struct {
	step
	name      string
	got, want redistest.Reply
}

// accepts reports whether two replies are equal, or a known difference explains them.
func (c *comparison) accepts(s step, got, want redistest.Reply) bool {
	p := replyPair{s, nameOf(s.command), got, want}
	if s.role == before {
		c.choices = got
	}
	if p.name == "spop" {
		c.chosen = got
	}

	if p.name[0] == 'z' && p.name != "zscan" && p.name != "zrandmember" { // these two have no order
		p.want = c.withDigitsOf(got, want)
	}

	if isEqual(p.got, p.want) {
		return true
	}
	for _, d := range differences {
		if d.explains != nil && d.explains(c, p) {
			c.counts.tolerated[d.name]++
			return true
		}
	}
	return false
}

func isEqual(a, b redistest.Reply) bool {
	return a.Type == b.Type && a.IsNull == b.IsNull && a.Text == b.Text && slices.EqualFunc(a.Items, b.Items, isEqual)
}

// hasSameShape reports whether two replies differ at most in their strings. Errors must be equal.
func hasSameShape(a, b redistest.Reply) bool {
	return a.Type == b.Type && a.IsNull == b.IsNull && (a.Code() == "" || a.Text == b.Text) && slices.EqualFunc(a.Items, b.Items, hasSameShape)
}

// withDigitsOf returns want with the scores of got, where Valkey has more digits, or zero has another sign. The members 1
// and 1.0 remain different.
func (c *comparison) withDigitsOf(got, want redistest.Reply) redistest.Reply {
	isLonger := len(want.Text) >= max(15, len(got.Text))
	isNegativeZero := got.Text == "-0" || want.Text == "-0"
	if got.Text != want.Text && (isLonger || isNegativeZero) && canonicalScore(got.Text) == canonicalScore(want.Text) {
		c.counts.tolerated["digits of scores"]++
		want.Text = got.Text
	}
	for i := range min(len(got.Items), len(want.Items)) {
		want.Items[i] = c.withDigitsOf(got.Items[i], want.Items[i])
	}
	return want
}

// canonicalScore returns the same text for equal numbers. It keeps other texts.
func canonicalScore(text string) string {
	score, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return text
	}
	if score == 0 {
		return "0"
	}
	return fmt.Sprint(score)
}

// elementsOf returns the sorted elements of a reply. Each has width strings.
func (p replyPair) elementsOf(r redistest.Reply, width int) (elements []string) {
	for element := range slices.Chunk(stringsOf(r), width) {
		if p.name[0] == 'z' && len(element) == 2 {
			element[1] = canonicalScore(element[1])
		}
		elements = append(elements, strings.Join(element, "\x00:"))
	}
	slices.Sort(elements)
	return elements
}

func stringsOf(r redistest.Reply) (all []string) {
	if r.Items == nil && !r.IsNull && r.Code() == "" {
		return []string{r.Text}
	}
	for _, item := range r.Items {
		all = append(all, stringsOf(item)...)
	}
	return all
}

func isSubset(some, sorted []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool {
		_, isFound := slices.BinarySearch(sorted, s)
		return !isFound
	})
}

func (p replyPair) has(option string) bool { return slices.Contains(p.command, option) }

func (c *comparison) differInOrder(p replyPair) bool {
	width := 1
	switch p.name {
	case "smembers", "sunion", "sinter", "sdiff", "keys":
	case "hkeys", "hvals", "hgetall":
		if c.keepsHashOrder && !p.isInScript() { // RESP3 turns a hash into a table of Lua
			return false
		}
		if p.name == "hgetall" {
			width = 2
		}
	case "lcs":
		got := p.got.Items
		return p.isInScript() && len(got) == 4 && slices.EqualFunc(slices.Concat(got[2:], got[:2]), p.want.Items, isEqual)
	case "sort", "sort_ro":
		if !p.has("BY") || c.choices.Text != "set" {
			return false
		}
		if p.has("LIMIT") {
			return hasSameShape(p.got, p.want)
		}
	default:
		return false
	}
	return hasSameShape(p.got, p.want) && slices.Equal(p.elementsOf(p.got, width), p.elementsOf(p.want, width))
}

// differInChoice accepts as many elements as Valkey has chosen, if they exist. Only a negative count allows repeats.
func (c *comparison) differInChoice(p replyPair) bool {
	if !hasSameShape(p.got, p.want) {
		return false
	}
	if p.role == after {
		all := slices.Concat(stringsOf(p.got), stringsOf(c.chosen))
		slices.Sort(all)
		return slices.Equal(all, p.elementsOf(c.choices, 1))
	}

	var choices []string
	width := 1
	switch {
	case p.name == "spop" || p.name == "srandmember" || p.name == "randomkey":
		choices = p.elementsOf(c.choices, 1)
	case p.name != "hrandfield" && p.name != "zrandmember":
		return false
	case len(p.command) == 4:
		width = 2
		choices = p.elementsOf(c.choices, 2)
	default:
		for pair := range slices.Chunk(stringsOf(c.choices), 2) {
			choices = append(choices, pair[0])
		}
		slices.Sort(choices)
	}

	chosen := p.elementsOf(p.got, width)
	mayRepeat := len(p.command) > 2 && strings.HasPrefix(p.command[2], "-")
	return isSubset(chosen, choices) && (mayRepeat || len(slices.Compact(slices.Clone(chosen))) == len(chosen))
}

// differInPage accepts the first pages of two scans if a complete one has all elements of the other.
func (*comparison) differInPage(p replyPair) bool {
	if !strings.HasSuffix(p.name, "scan") || len(p.got.Items) != 2 || len(p.want.Items) != 2 {
		return false
	}

	width := 1
	if (p.name == "hscan" && !p.has("NOVALUES")) || (p.name == "zscan" && !p.has("NOSCORES")) {
		width = 2
	}

	got, want := p.elementsOf(p.got.Items[1], width), p.elementsOf(p.want.Items[1], width)
	isGotWhole := p.got.Items[0].Text == "0"
	isWantWhole := p.want.Items[0].Text == "0"
	switch {
	case isGotWhole && isWantWhole:
		return hasSameShape(p.got, p.want) && slices.Equal(got, want)
	case isGotWhole:
		return isSubset(want, got)
	default:
		return p.name == "scan" && (!isWantWhole || isSubset(got, want))
	}
}

// differInTime allows for the time that the seed has taken, because the servers run each command at different moments.
func (c *comparison) differInTime(p replyPair) bool {
	unit, ok := map[string]time.Duration{"ttl": time.Second, "expiretime": time.Second, "pttl": time.Millisecond, "pexpiretime": time.Millisecond}[p.name]
	got, want := p.got.Int(), p.want.Int()
	return ok && hasSameShape(p.got, p.want) && got > 0 && want > 0 && max(got-want, want-got) <= int(2*time.Since(c.began)/unit)+2
}

// otherWords matches the parts of errors that only one server has.
var otherWords = regexp.MustCompile(strings.Join([]string{
	` Please use EVAL\.`, ` Redis\b`, ` [0-9a-f]{40},`, `: a value may have \d+ bytes`, ` \(proto-max-bulk-len\)`,
}, "|"))

func (*comparison) differInWords(p replyPair) bool {
	return p.got.Code() != "" && p.want.Code() != "" && otherWords.ReplaceAllString(p.got.Text, "") == otherWords.ReplaceAllString(p.want.Text, "")
}
