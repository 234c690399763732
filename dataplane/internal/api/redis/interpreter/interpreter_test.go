package interpreter

import (
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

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

// Redis confuses these two constants within a function, which docs/use/redis-scripts.md lists as a difference.
func TestZeroAndNegativeZeroStayDistinct(t *testing.T) {
	t.Parallel()
	got := eval(t, newEchoing(), `local a, b = -0, 0 / 7 return tostring(a) .. ' ' .. tostring(b)`)
	if want := `"-0 0"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestScriptsLeaveNoState(t *testing.T) {
	t.Parallel()
	in := newEchoing()
	const probe = `return {type(redis.call), ("a"):upper(), "1" + 1, not getmetatable(cjson.null), not getmetatable(1), not getmetatable(type),
		not pcall(function() return left end), #KEYS + #_G, false, loadstring("return math.pi")()}`
	for _, text := range []string{
		`redis.call = 1`, `string.upper = string.lower`, `getmetatable("").__add = type`, `getmetatable("").__index = {}`, `KEYS[1] = 1`,
		`setmetatable(cjson.null, {})`, `setmetatable(1, {})`, `setmetatable(type, {})`, `rawset(_G, "left", 1)`, `setmetatable(_G, nil) left = 1`,
		`loadstring("math.pi = 4 left = 1")()`, `coroutine.wrap(loadstring)("left = 1")()`, `redis.setresp(3)`,
		`table.insert(_G, 1)`, `getmetatable(_G).__index = nil`, `rawset(string, "upper", type)`, `setmetatable({}, {__newindex = _G}).left = 1`,
	} {
		eval(t, in, text)
		if got, want := eval(t, in, probe), `["function" "A" :2 :1 :1 :1 :1 :0 nil :3]`; got != want {
			t.Errorf("after %s: got %s, want %s", text, got, want)
		}
	}

	const draw = `local n = math.random() .. math.random() math.randomseed(1) return n`
	eval(t, in, draw)
	if first, second := eval(t, in, draw), eval(t, in, draw); first == second {
		t.Errorf("got %s twice, want a new seed for each script", first)
	}
}

func TestSharedTablesAreReadOnly(t *testing.T) {
	t.Parallel()
	const search = `local seen, count = {[KEYS] = true, [ARGV] = true}, 0
		local function visit(v, name)
			if type(v) ~= "table" or seen[v] then return end
			seen[v], count = true, count + 1
			assert(not pcall(rawset, v, 1, 1), name)
			visit(getmetatable(v), "metatable of " .. name)
			for key, field in pairs(v) do visit(field, key) end
		end
		visit(_G, "_G") visit(getmetatable(""), "metatable of strings") return count`
	if got := eval(t, newEchoing(), search); got != ":12" {
		t.Errorf("got %s, want 12 read-only tables", got)
	}
}

func TestScriptsCannotCatchWhatIsUnsupported(t *testing.T) {
	t.Parallel()
	in := newEchoing()
	for _, use := range []string{`cmsgpack.unpack(("\145"):rep(3000))`, `cjson.encode_sparse_array(true)`, `string.dump(f)`, `("x"):rep(1e8)`} {
		for _, catch := range []string{`pcall(f)`, `xpcall(f, type)`, `xpcall(error, f)`, `coroutine.resume(coroutine.create(f))`, `pcall(coroutine.wrap(f))`} {
			if got := eval(t, in, "local function f() "+use+" end "+catch); !strings.HasPrefix(got, "-UNSUPPORTED ") {
				t.Errorf("%s in %s: got %s, want an error", use, catch, got)
			}
		}
	}
}

func TestErrorsAreTruncated(t *testing.T) {
	t.Parallel()
	if got := eval(t, newEchoing(), `return redis.error_reply(("x"):rep(5000))`); len(got) != len("-")+maxErrorBytes {
		t.Errorf("got %d bytes, want %d after the minus", len(got), maxErrorBytes)
	}
}

// The bubble fails if a goroutine is left.
func TestCoroutinesEndWithTheirScript(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nested = `local function f(n) return coroutine.wrap(function() coroutine.yield(n > 0 and f(n - 1) or 7) end)() end return f(3)`
		if got := eval(t, newEchoing(), nested); got != ":7" {
			t.Errorf("got %s, want 7", got)
		}
	})
}

// FuzzCompile finds panics. It runs nothing, because only a worker can end a script.
func FuzzCompile(f *testing.F) {
	f.Add(harness)
	f.Add(`a.b, c = [==[x]==], '\65\n' .. -0x1 ^ 2e3 --[[y]] repeat local d = {...; e = 1} until d:f "g"`)
	in := newEchoing()
	f.Fuzz(func(_ *testing.T, text string) { in.Check(text) })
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

// FuzzUnpack finds panics.
func FuzzUnpack(f *testing.F) {
	f.Add(">!4Bc0i3s", "\x92\x81\xa1a\xcb\x00\x01\x02\x03\x04\x05\x06\x07\xdd\xff\xff\xff\xff")
	in := newEchoing()
	f.Fuzz(func(t *testing.T, format, data string) {
		eval(t, in, `pcall(struct.unpack, ARGV[1], ARGV[2]) cmsgpack.pack(cmsgpack.unpack(ARGV[2]))`, resp.Text(format), resp.Text(data))
	})
}

func BenchmarkScripts(b *testing.B) {
	for name, text := range map[string]string{
		"unlock":  `if redis.call("echo", "1") == "1" then return redis.call("echo", "k") end`,
		"loop":    `local n = 0 for i = 1, 10000 do n = n + i % 7 * 2 end return n`,
		"calls":   `local function f(n) if n < 2 then return n end return f(n - 1) + f(n - 2) end return f(18)`,
		"tables":  `local t = {} for i = 1, 1000 do t[#t + 1] = {id = i * 37 % 101} end table.sort(t, function(a, b) return a.id < b.id end)`,
		"strings": `for i = 1, 1000 do local a, b = ("%s:%d"):format("user" .. i, i):match("^(%w+):(%d+)$") end`,
		"shifts":  `local t = {} for i = 1, 5000 do table.insert(t, 1, i) end while #t > 0 do table.remove(t, 1) end`,
		"longkey": `local k = ("x"):rep(10000) local t = {[k] = 1} for i = 1, 50000 do local v = t[k] end`,
		"cjson":   `for i = 1, 100 do cjson.encode(cjson.decode('{"id":12,"tags":["a","b"],"name":"Ada Lovelace"}')) end`,
	} {
		b.Run(name, func(b *testing.B) {
			in := newEchoing()
			for b.Loop() {
				if reply := in.Run(text, new(resp.Array()), new(resp.Array())); reply.IsError() {
					b.Fatal(reply.Content())
				}
			}
		})
	}
}
