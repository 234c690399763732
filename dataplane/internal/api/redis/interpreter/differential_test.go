package interpreter

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/wait"
)

var (
	scriptCount = flag.Int("scripts", 5000, "the number of random scripts")
	scriptSeed  = flag.Uint64("seed", 1, "the seed of the random scripts")
	reference   = flag.String("reference", "redis-server", "the server of Redis or Valkey that computes the right results")
)

// harness runs the script in ARGV[1]. It returns how the script has ended, and the values that it has passed to say.
// The texts of errors, addresses and the sign of NaN are left out, because they differ between builds of Redis too.
const harness = `local said = {}
local function show(v, depth)
  if type(v) == 'number' then return v ~= v and 'nan' or string.format('%.17g', v) end
  if type(v) == 'string' then return '"' .. v .. '"' end
  if type(v) == 'boolean' then return tostring(v) end
  if type(v) ~= 'table' or depth > 3 then return type(v) end
  local fields = {}
  for key, field in pairs(v) do fields[#fields + 1] = show(key, depth + 1) .. '=' .. show(field, depth + 1) end
  table.sort(fields)
  return '{' .. table.concat(fields, ',') .. '}'
end
local function say(...)
  for i = 1, select('#', ...) do said[#said + 1] = show((select(i, ...)), 1) end
  said[#said + 1] = ';'
  return ...
end
local function caught(ok, ...)
  if ok then say(ok, ...) else say(ok, type((...)) == 'string' or (...)) end
end
local script = loadstring('local say, caught = ... ' .. ARGV[1], '=script')
if not script then return 'invalid' end
local ending = pcall(script, say, caught) and 'finished ' or 'failed '
return ending .. table.concat(said, ' ')`

// grammar has the alternatives of each rule in testdata/grammar.txt.
type grammar map[string][]string

var ruleName = regexp.MustCompile(`<[a-z]*>`)

func readGrammar(t *testing.T) grammar {
	t.Helper()
	file, err := os.ReadFile("testdata/grammar.txt")
	if err != nil {
		t.Fatal(err)
	}
	g := grammar{"<>": {""}, "<space>": {" "}, "<newline>": {"\n", "\r", "\r\n", "\n\r"}}
	var name string
	for line := range strings.Lines(string(file)) {
		if strings.HasPrefix(line, "<") {
			name, line, _ = strings.Cut(line, " =")
		}
		if strings.HasPrefix(line, " ") {
			g[name] = append(g[name], strings.Split(strings.TrimSpace(line), " | ")...)
		}
	}
	return g
}

// expand replaces the rules in a text. A rule inside itself becomes more likely to take its first alternative.
func (g grammar) expand(text string, random *rand.Rand, nesting map[string]int) string {
	return ruleName.ReplaceAllStringFunc(text, func(name string) string {
		choice := random.IntN(len(g[name]))
		if random.IntN(3) < nesting[name] {
			choice = 0
		}
		nesting[name]++
		defer func() { nesting[name]-- }()
		return g.expand(g[name][choice], random, nesting)
	})
}

func startReference(t *testing.T) *redistest.Conn {
	t.Helper()
	if _, err := exec.LookPath(*reference); err != nil || runtime.GOOS+"/"+runtime.GOARCH != "linux/amd64" {
		t.Skipf("it needs %s on Linux and amd64", *reference)
	}

	server := exec.CommandContext(t.Context(), *reference, "--port", "0", "--unixsocket", "socket", "--save", "")
	server.Dir = t.TempDir()
	server.Env = []string{"LC_ALL=C"} // Redis compares strings by its locale
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Wait() })

	for began := time.Now(); ; wait.Sleep(t.Context(), 10*time.Millisecond) {
		socket, err := new(net.Dialer).DialContext(t.Context(), "unix", filepath.Join(server.Dir, "socket"))
		if err == nil {
			t.Cleanup(func() { socket.Close() })
			return redistest.NewConn(socket)
		}
		if time.Since(began) > time.Minute {
			t.Fatal(err)
		}
	}
}

func TestTableRedisHasAllFields(t *testing.T) {
	t.Parallel()
	compareScripts(t, 1, func() string {
		return `local types = {} for name, v in pairs(redis) do types[name] = type(v) end say(types)`
	})
}

func TestRandomScripts(t *testing.T) {
	t.Parallel()
	g := readGrammar(t)
	topics := g["<script>"]
	for _, topic := range topics {
		t.Run(strings.Trim(topic, "<>"), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(*scriptSeed, 0))
			compareScripts(t, *scriptCount/len(topics), func() string { return g.expand(topic, random, map[string]int{}) })
		})
	}
}

func compareScripts(t *testing.T, count int, next func() string) {
	t.Helper()
	redis := startReference(t)
	in := newEchoing()
	var differences []string
	finished := 0

	for range count {
		script := next()
		want, err := redis.Do("EVAL", harness, "0", script)
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		if strings.HasPrefix(want.Text, "finished") {
			finished++
		}
		if got := in.Run(harness, new(resp.Array()), new(resp.Array(resp.Text(script)))); got.Content() != want.Text {
			differences = append(differences, fmt.Sprintf("%s\n got %q\nwant %q", script, got.Content(), want.Text))
		}
	}

	t.Logf("seed %d: %d of %d scripts differ; %d have no error in Redis", *scriptSeed, len(differences), count, finished)
	if finished < count/3 {
		t.Error("too many scripts fail in Redis, so they test little")
	}
	slices.SortFunc(differences, func(a, b string) int { return len(a) - len(b) })
	for _, shortest := range differences[:min(len(differences), 5)] {
		t.Error(shortest)
	}
}
