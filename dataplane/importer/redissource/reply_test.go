package redissource

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// scriptedServer is a connection that ignores commands, and returns fixed replies.
type scriptedServer struct {
	net.Conn
	replies io.Reader
}

func (s scriptedServer) Read(b []byte) (int, error)     { return s.replies.Read(b) }
func (scriptedServer) Write(b []byte) (int, error)      { return len(b), nil }
func (scriptedServer) SetReadDeadline(time.Time) error  { return nil }
func (scriptedServer) SetWriteDeadline(time.Time) error { return nil }

// importFrom runs all steps that read a server over one connection. In replies, "|" ends a line.
func importFrom(replies string) (keys []Key, _ error) {
	c := newConn(scriptedServer{replies: strings.NewReader(strings.ReplaceAll(replies, "|", "\r\n"))})
	s := &Source{endpoint: endpoint{database: allDatabases}}
	if err := s.findServers(c); err != nil {
		return nil, err
	}
	if err := s.checkSlots(c, s.shards[0]); err != nil {
		return nil, err
	}
	databases, err := s.findDatabases(c)
	if err != nil {
		return nil, err
	}

	r := reader{conn: c, visit: func(k Key) { keys = append(keys, k) }}
	for n := range databases {
		if err := r.readDatabase(n); err != nil {
			return keys, err
		}
	}
	return keys, new(Usage).add(c)
}

// These are the replies to the steps of an import.
const (
	standaloneReplies = "*2|+mode|+standalone|+role:master|"
	clusterReplies    = "*2|+mode|+cluster|*1|*3|:0|:9|*3|$1|h|:1|$1|i|+i h myself - 0 0 0 up 0-9|"
	databaseReply     = "+db0:keys=1|"
	scanReply         = "*2|$1|0|*1|$1|k|"
	execReplies       = "+OK|+QUEUED|+QUEUED|*2|"
	usageReplies      = "+maxmemory:0|+cmdstat_get:calls=1|*2|$1|a|$1|b|"

	untilScan   = standaloneReplies + databaseReply
	untilString = untilScan + scanReply + "+string|:1|" + execReplies
)

func untilCollection(kind string) string {
	return untilScan + scanReply + "+" + kind + "|:1|:100|" + execReplies
}

var validReplies = map[string]string{
	"string":  untilString + "$1|v|:1000|" + usageReplies,
	"list":    untilCollection("list") + "*1|$0||:-1|" + usageReplies,
	"set":     untilCollection("set") + "*1|$1|m|:-1|" + usageReplies,
	"hash":    untilCollection("hash") + "*2|$1|f|$1|v|:-1|*1|:-1|" + usageReplies,
	"zset":    untilCollection("zset") + "*2|$1|m|$3|1.5|:-1|" + usageReplies,
	"cluster": clusterReplies + databaseReply + scanReply + "+string|:1|" + execReplies + "$1|v|:-1|" + usageReplies,
}

var malformedReplies = map[string]string{
	"HTTP":               "HTTP/1.1 400 Bad Request|",
	"endless line":       strings.Repeat("+", maxLineBytes+1),
	"deep arrays":        strings.Repeat("*1|", maxReplyDepth+1),
	"repeated slots":     "*2|+mode|+cluster|*2|" + strings.Repeat("*3|:0|:16383|*3|$1|h|:1|$1|i|", 2),
	"negative database":  standaloneReplies + "+db-1:keys=1|",
	"no cursor":          untilScan + "*2|$-1|*0|",
	"endless cursor":     untilScan + strings.Repeat("*2|+7|*0|", maxCursorRepeats+1),
	"huge string":        untilString + "$9000000000000000|",
	"huge array":         untilString + "*9000000000000000|",
	"wrong length":       untilString + "$1|value|:-1|",
	"negative TTL":       untilString + "$1|v|:-3|",
	"array for a string": untilString + "*1|$1|v|:-1|",
	"string for a hash":  untilCollection("hash") + "$1|v|:-1|",
	"odd hash":           untilCollection("hash") + "*1|$1|f|:-1|*1|:-1|",
	"odd sorted set":     untilCollection("zset") + "*1|$1|m|:-1|",
	"null in a list":     untilCollection("list") + "*1|$-1|:-1|",
}

func TestMalformedRepliesAreErrors(t *testing.T) {
	t.Parallel()
	for name, replies := range validReplies {
		switch keys, err := importFrom(replies); {
		case err != nil:
			t.Errorf("valid %s: %v", name, err)
		case len(keys) != 1:
			t.Errorf("valid %s: got %+v; want one key", name, keys)
		case keys[0].Err != nil:
			t.Errorf("valid %s: got a key with the error %v; want none", name, keys[0].Err)
		}
	}
	for name, replies := range malformedReplies {
		if keys, err := importFrom(replies); !errors.Is(err, errMalformed) || len(keys) > 0 {
			t.Errorf("%s: got %+v, %v; want no key, and %v", name, keys, err, errMalformed)
		}
	}
}

// Only a missing feature may skip a step that protects keys or TTLs.
func TestStrayErrorIsNoMissingFeature(t *testing.T) {
	t.Parallel()
	const stringKey = scanReply + "+string|:1|" + execReplies + "$1|v|:-1|" + usageReplies
	for step, test := range map[string]struct {
		before, after string
		missing       []string
	}{
		"HPTTL": {
			untilCollection("hash") + "*2|$1|f|$1|v|:-1|", usageReplies,
			[]string{"unknown command 'hpttl', with args beginning with: 'k'", "Command is not available: 'HPTTL'"},
		},
		"INFO": {
			"*2|+mode|+standalone|", databaseReply + stringKey,
			[]string{"unknown command `info`", "command 'info' is not allowed"},
		},
		"CLUSTER": {
			"*0|", "+role:master|" + databaseReply + stringKey,
			[]string{"This instance has cluster support disabled", "unsupported command"},
		},
		"SELECT": {
			standaloneReplies + "+|:1|", stringKey,
			[]string{"DB index is out of range", "invalid DB index", "SELECT is not allowed in cluster mode"},
		},
	} {
		for _, text := range test.missing {
			if keys, err := importFrom(test.before + "-ERR " + text + "|" + test.after); err != nil || len(keys) != 1 {
				t.Errorf("%s with %q: got %+v, %v; want one key", step, text, keys, err)
			}
		}

		keys, err := importFrom(test.before + "-ERR max requests limit exceeded|" + test.after)
		if !hasCode(err, "ERR max requests") || errors.As(explain(err), new(ConfigError)) {
			t.Errorf("%s over the quota: got %+v, %v; want that error, as a temporary one", step, keys, err)
		}
	}
}

// No reply causes a panic, or an error that controls the terminal.
func FuzzReplies(f *testing.F) {
	for _, replies := range validReplies {
		f.Add(replies)
	}
	f.Add(untilString + "*2000000000|*2000000000|$2000000000|")
	f.Add("-BUSY \x1b[2J|")
	f.Fuzz(func(t *testing.T, replies string) {
		if _, err := importFrom(replies); err != nil && strings.Contains(err.Error(), "\x1b") {
			t.Errorf("got the error %q, want none with an escape character", err)
		}
	})
}
