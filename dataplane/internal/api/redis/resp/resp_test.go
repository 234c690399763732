package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

var roomy = Limits{ArgumentBytes: 100 << 10, CommandBytes: 150 << 10}

func encode(args ...string) string {
	items := make([]Reply, len(args))
	for i := range args {
		items[i] = Text(args[i])
	}
	command := Array(items...)
	return string(command.Append(nil, 2))
}

// fakeMemory grants a command, and the buffer, up to limit bytes each.
type fakeMemory struct{ limit, command, buffer int }

func (m *fakeMemory) ReserveCommand(bytes int) bool {
	m.command = bytes
	return bytes <= m.limit
}

func (m *fakeMemory) ReserveBuffer(bytes int, _ bool) bool {
	if bytes <= m.limit {
		m.buffer = bytes
	}
	return bytes <= m.limit
}

// readAll returns a line for each command and each error. memory limits what a command may reserve.
func readAll(t *testing.T, source io.Reader, l Limits, memory int) (lines []string) {
	t.Helper()
	m := &fakeMemory{limit: memory}
	r := NewReader(source, m)
	for {
		args, err := r.Read(l)
		switch size := len(bytes.Join(args, nil)) + ArgumentOverhead*len(args); {
		case err == nil && len(args) == 0:
			t.Fatal("got a command without arguments")
		case err == nil && size != m.command:
			t.Fatalf("%d arguments have %d bytes reserved, want %d", len(args), m.command, size)
		case err == nil && size > l.CommandBytes:
			t.Fatalf("%d arguments take %d bytes, want at most %d", len(args), size, l.CommandBytes)
		case err == nil && len(r.buffer) > max(smallBufferBytes, m.buffer):
			t.Fatalf("got a buffer of %d bytes, want at most %d", len(r.buffer), max(smallBufferBytes, m.buffer))
		case err == nil:
			lines = append(lines, fmt.Sprintf("%q", args))
		case errors.Is(err, io.EOF):
			return lines
		case errors.Is(err, ErrTooLarge), errors.Is(err, ErrNoMemory):
			lines = append(lines, err.Error())
		default:
			return append(lines, err.Error())
		}
	}
}

func TestRead(t *testing.T) {
	t.Parallel()
	const ping = `["PING"]`
	large := strings.Repeat("x", 90<<10)
	untrusted := Limits{ArgumentBytes: 1 << 20, CommandBytes: 1 << 20, IsUntrusted: true}
	for _, c := range []struct {
		name, input string
		limits      Limits
		memory      int
		want        []string
	}{
		{"pipeline", encode("SET", "a\r\n", "") + "*0\r\n*-1\r\n\r\n" + encode("PING"), roomy, 1 << 20, []string{`["SET" "a\r\n" ""]`, ping}},
		{"inline", "set  \"a b\\x41\\n\" 'c\\'d\\n' \"\"\nPING\r\n", roomy, 1 << 20, []string{`["set" "a bA\n" "c'd\\n" ""]`, ping}},
		{"large", encode(large) + "PING\n", roomy, 1 << 20, []string{`["` + large + `"]`, ping}},
		{"large argument", encode("SET", large+large, "x") + "PING\n", roomy, 1 << 20, []string{ErrTooLarge.Error(), ping}},
		{"large command", encode(large, large) + "PING\n", roomy, 1 << 20, []string{ErrTooLarge.Error(), ping}},
		{"no memory in an argument", encode(large, "x") + "PING\n", roomy, 70 << 10, []string{ErrNoMemory.Error(), ping}},
		{"no memory for an empty argument", encode("a", "") + "PING\n", roomy, 300, []string{ErrNoMemory.Error(), ping}},
		{"announced only", "*1\r\n$90000\r\nx", roomy, 17 << 10, nil},
		{"quotes", "set \"a\"b\n", roomy, 1 << 20, []string{"Protocol error: unbalanced quotes in request"}},
		{"long line", large, roomy, 1 << 20, []string{"Protocol error: too big inline request"}},
		{"no memory for a long line", large, roomy, 300, []string{"Protocol error: no memory for a big inline request"}},
		{"no memory for the large buffer", strings.Repeat("PING\n", 9000), roomy, 300, slices.Repeat([]string{ping}, 9000)},
		{"count", "*3000000000\r\n", roomy, 1 << 20, []string{"Protocol error: invalid multibulk length"}},
		{"length", "*1\r\n$-1\r\n", roomy, 1 << 20, []string{"Protocol error: invalid bulk length"}},
		{"type", "*1\r\nfoo\r\n", roomy, 1 << 20, []string{"Protocol error: expected '$', got 'f'"}},
		{"wrong length", "*1\r\n$1\r\nab\r\n", roomy, 1 << 20, []string{"Protocol error: an argument is longer than its length says"}},
		{"untrusted count", "*11\r\n", untrusted, 1 << 20, []string{"Protocol error: unauthenticated multibulk length"}},
		{"untrusted length", "*1\r\n$16385\r\n", untrusted, 1 << 20, []string{"Protocol error: unauthenticated bulk length"}},
	} {
		for _, source := range []io.Reader{
			strings.NewReader(c.input),
			iotest.OneByteReader(strings.NewReader(c.input)),
			iotest.DataErrReader(strings.NewReader(c.input)),
		} {
			if got := readAll(t, source, c.limits, c.memory); !slices.Equal(got, c.want) {
				t.Errorf("%s, %T: got %.200q, want %.200q", c.name, source, got, c.want)
			}
		}
	}
}

func TestReplies(t *testing.T) {
	t.Parallel()
	r := Map(Text("a"), Set(Int(-1), Null, NullArray), Bytes(nil), Array(OK, Error("ERR a\r\n+OK"), Verbatim("v")))
	for version, want := range map[Version]string{
		2: "*4|$1|a|*3|:-1|$-1|*-1|$0||*3|+OK|-ERR a  +OK|$1|v|",
		3: "%2|$1|a|~3|:-1|_|_|$0||*3|+OK|-ERR a  +OK|=5|txt:v|",
	} {
		got := r.Append(nil, version)
		if text := strings.ReplaceAll(string(got), "\r\n", "|"); text != want || len(got) > r.Size() {
			t.Errorf("version %d: got %s with a size of %d, want %s", version, text, r.Size(), want)
		}
	}
}

// The commands do not depend on how the bytes arrive, and each byte of them is reserved.
func FuzzRead(f *testing.F) {
	f.Add(encode("SET", "key", "value")+"get 'a b' \"\\x00\"\n", false)
	f.Add(encode("SET", strings.Repeat("x", 100))+"*2\r\n$536870912\r\n", true)
	f.Fuzz(func(t *testing.T, input string, isUntrusted bool) {
		l := Limits{ArgumentBytes: 64, CommandBytes: 2000, IsUntrusted: isUntrusted}
		whole := readAll(t, strings.NewReader(input), l, 1500)
		bytewise := readAll(t, iotest.OneByteReader(strings.NewReader(input)), l, 1500)
		if !slices.Equal(whole, bytewise) {
			t.Fatalf("at once: %q; byte by byte: %q", whole, bytewise)
		}
	})
}

// BorrowPair returns what Read would, or consumes nothing.
func FuzzBorrowPair(f *testing.F) {
	get := encode("GeT", "a\r\nb")
	for i := range len(get) {
		f.Add(get[:i])
		f.Add(get[:i] + "0" + get[i:])
	}
	f.Add(get + encode("get", "") + encode("del", "a") + encode("get", strings.Repeat("x", 65)))

	f.Fuzz(func(t *testing.T, input string) {
		l := Limits{ArgumentBytes: 64, CommandBytes: 2000}
		borrowing := NewReader(strings.NewReader(input), &fakeMemory{limit: 1 << 20})
		copying := NewReader(strings.NewReader(input), borrowing.memory)
		for err := borrowing.Await(); err == nil; {
			got := borrowing.BorrowPair("get", l)
			if got == nil {
				got, err = borrowing.Read(l)
			} else if strings.ToLower(string(got[0])) != "get" {
				t.Fatalf("borrowed %q", got)
			}
			if want, wantErr := copying.Read(l); err != wantErr || !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("got %q, %v, want %q, %v", got, err, want, wantErr)
			}
		}
	})
}
