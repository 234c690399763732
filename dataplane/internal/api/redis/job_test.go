package redis

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// dialWriter connects a caller that may write all keys, and read only those with the prefix "{a}own".
func (n *testNode) dialWriter() testConn {
	token, text := access.NewToken(access.TokenRandomness{255})
	token.Role = "writer"
	grants := []access.Grant{{Verbs: access.Write}, {Prefix: "{a}own", Verbs: access.Read}}
	n.changePolicy(access.SetRole{Role: access.Role{Name: token.Role, Grants: grants}})
	n.changePolicy(access.CreateToken{Token: token})
	return n.dialWith(text)
}

// Without response memory, a command that read the large value would fail, and so reveal it.
func TestWriterLearnsNoSize(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ commands, reply, value string }{
		{"MULTI; SET a 1; SET a 2; EXEC", "[+OK +OK]", `"2"`},
		{"MULTI; EXISTS {a}own; SET a 1 KEEPTTL; EXEC", "[:1 +OK]", `"1"`},
		{"MULTI; EXISTS {a}own2; SET a 1; EXEC", "[:0 +OK]", `"1"`},
		{"MULTI; EXISTS {a}own; DEL a; EXEC", "[:1 :1]", "nil"},
		{"MULTI; DEL a; MSET a 1 {a}own 1; EXEC", "[:1 +OK]", `"1"`},
		{"MULTI; SET a 1; INCR {a}own; EXEC", "[+OK -ERR ...", `"1"`},
		{"WATCH {a}own; MULTI; SET a 1; EXEC", "[+OK]", `"1"`},
		{"SETNX {a}own 1; SET a 1; SET a 2", "+OK", `"2"`},
	} {
		for _, isContended := range []bool{false, true} {
			withNode(t, authorized, func(_ *testing.T, n *testNode) {
				n.put("a", make([]byte, largeSize))
				n.put("{a}own", []byte("text"))
				if isContended {
					n.server.conflicts.note([]byte("a"), n.Now())
				}
				defer n.takeAll(n.server.requests.ResponseMemory)()
				n.dialWriter().pipeline(strings.ReplaceAll(test.commands, ";", " -> ...\n") + " -> " + test.reply)
				n.dialWith(n.newToken(access.Read, "")).run("GET a -> " + test.value)
			})
		}
	}
}

func TestWriteOnlyKeyKeepsChecksOfOthers(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		c := n.dialWriter().run("WATCH {a}own -> +OK")
		n.before = func(op *replica.Operation) {
			if op.Action != replica.Get { // another client writes between the read and the commit
				n.store("{a}own", value{exists: true})
			}
		}
		c.run("MULTI -> +OK\n SET a 1 -> +QUEUED\n EXEC -> nil")
	})
}
