package interpreter

import (
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// newEchoing returns an interpreter whose only command is ECHO.
func newEchoing() *Interpreter { return New(func(args []resp.Reply) resp.Reply { return args[1] }) }

// eval returns the reply as a client prints it.
func eval(t *testing.T, in *Interpreter, text string, args ...resp.Reply) string {
	t.Helper()
	reply := in.Run(text, new(resp.Array()), new(resp.Array(args...)))
	server, client := net.Pipe()
	defer client.Close()
	go server.Write(reply.Append(nil, 2))
	got, err := redistest.NewConn(client).Receive()
	if err != nil {
		t.Fatal(err)
	}
	return got.String()
}

func TestScriptsReplyAsInRedis(t *testing.T) {
	t.Parallel()
	file, err := os.ReadFile("testdata/scripts.txt")
	tests := regexp.MustCompile(`(.*)\n  -> (.*)`).FindAllStringSubmatch(string(file), -1)
	if len(tests) == 0 {
		t.Fatal("no scripts: ", err)
	}
	in := newEchoing()
	for _, test := range tests {
		if got := eval(t, in, test[1]); got != test[2] {
			t.Errorf("%s\n got %s\nwant %s", test[1], got, test[2])
		}
	}
}

func TestScriptsLeaveNoState(t *testing.T) {
	t.Parallel()
	in := newEchoing()
	const probe = `return {type(redis.call), ("a"):upper(), "1" + 1, not getmetatable(cjson.null), not getmetatable(1), not getmetatable(type),
		not pcall(function() return left end), #KEYS, false, loadstring("return math.pi")()}`
	for _, text := range []string{
		`redis.call = 1`, `string.upper = string.lower`, `getmetatable("").__add = type`, `getmetatable("").__index = {}`, `KEYS[1] = 1`,
		`setmetatable(cjson.null, {})`, `setmetatable(1, {})`, `setmetatable(type, {})`, `rawset(_G, "left", 1)`, `setmetatable(_G, nil) left = 1`,
		`loadstring("math.pi = 4 left = 1")()`, `coroutine.wrap(loadstring)("left = 1")()`, `redis.setresp(3)`,
	} {
		eval(t, in, text)
		if got, want := eval(t, in, probe), `["function" "A" :2 :1 :1 :1 :1 :0 nil :3]`; got != want {
			t.Errorf("after %s: got %s, want %s", text, got, want)
		}
	}
	const draw = `local n = math.random(2^52) math.randomseed(1) return n`
	eval(t, in, draw)
	if first, second := eval(t, in, draw), eval(t, in, draw); first == second {
		t.Errorf("got %s twice, want a new seed for each script", first)
	}
}

func TestFrontierPatternIsRejected(t *testing.T) {
	t.Parallel()
	if got := eval(t, newEchoing(), `return ("a"):find("%f[a]")`); !strings.Contains(got, "not supported") {
		t.Errorf("got %s, want an error", got)
	}
}

func FuzzJSON(f *testing.F) {
	f.Add(`{"a":[1,null,"\u00e9\\"]}`)
	f.Add("\xff\x00/")
	in := newEchoing()
	f.Fuzz(func(t *testing.T, text string) {
		if got := eval(t, in, `return cjson.decode(cjson.encode(ARGV))[1] == ARGV[1]`, resp.Text(text)); got != ":1" {
			t.Errorf("got %s, want the same string back", got)
		}
		if got := eval(t, in, `cjson.decode(ARGV[1])`, resp.Text(text)); got != "nil" && !strings.HasPrefix(got, "-ERR user_script:1: ") {
			t.Errorf("got %s, want a value or an error of cjson", got)
		}
	})
}
