package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

func TestNoCommandIgnoresRepeatedFlag(t *testing.T) {
	t.Parallel()
	parser := newParser(&commandLine{}, io.Discard, io.Discard)
	key := writeConfig(t, strings.Repeat("ab", 32))

	for _, command := range parser.Model.Leaves(false) {
		for _, flag := range command.Flags {
			if flag.IsCumulative() {
				continue
			}
			isReported := func(value string) bool { // one of the values has the flag's type
				arg := "--" + flag.Name + "=" + value
				traced, err := kong.Trace(parser, append(strings.Fields(command.Path()), arg, arg))
				return err == nil && strings.Contains(fmt.Sprint(ignoredFlags(traced)), "--"+flag.Name+" is repeated")
			}
			if !slices.ContainsFunc([]string{"1", "1s", "1MiB", "info", "latest", key}, isReported) {
				t.Errorf("%s takes --%s twice", command.Path(), flag.Name)
			}
		}
	}
}

func TestIgnoredArgumentsAreUsageErrors(t *testing.T) {
	t.Parallel()
	grants := writeConfig(t, `grant: ["read:a/", "read:b/"]`)
	for line, want := range map[string]string{
		"delete --prefix a --prefix b":                                  "--prefix is repeated",
		"delete a b":                                                    "unexpected argument",
		"put k v --if-match=":                                           "--if-match is empty",
		"recover partition 1 --allow-data-loss --node=":                 "--node is empty",
		"moves pause --operation-id=":                                   "--operation-id is empty",
		"token create --role r --ttl 0d":                                "--ttl is empty or 0",
		"token revoke hf_a_b,hf_c_d":                                    "not one token",
		"delete --prefix a -v":                                          "--verbose has no effect",
		"moves --watch --json":                                          "--json has no effect",
		"backup restore /b n --abort --partial":                         "--partial has no effect",
		"moves throttle 0 --max-concurrent-moves=-2":                    "want 0 or more",
		"coordinator --initial-cluster c1=a:1,c1=b:1":                   "name it once",
		"coordinator --initial-cluster c1=a:1 --initial-cluster c1=b:1": "name it once",
		"role set r --config " + grants:                                 "repeat the flag",
		"role set r --database 1":                                       "--database has no effect",
		"role set r --database 16 --grant read:":                        "want 0 to 15",
		"get k --server http://ada:secret@a:1":                          "without a user",
		"get k --server http://a:1#b:1":                                 "want HOST:PORT",
	} {
		if code, _, errOut := execute(t, "", strings.Fields(line)...); code != exitUsage || !strings.Contains(errOut, want) {
			t.Errorf("%s: got exit code %d and %q, want a usage error with %q", line, code, errOut, want)
		}
	}

	for _, line := range []string{
		"list --after= --limit 0 --certs-dir= --server a:1 --server b:1",
		"backup restore /b n --prefix=",
		"moves --watch --json=false",
	} {
		if _, err := parseArgs(t, strings.Fields(line)...); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestServersWarnOfIgnoredFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--zone a --zone b": "--zone is repeated",
		"--audit-log /a":    "without --certs-dir",
		"--config " + writeConfig(t, "redis-max-keys: 5"): "without --redis-addr",
		"--redis-max-keys 5 --redis-addr a:1":             "",
	} {
		var log bytes.Buffer
		var line commandLine
		term := &terminal{out: io.Discard, err: &log, args: strings.Fields("node --id n1 --data-dir /d --coordinators a:1 " + flags)}
		if _, err := parseCommand(&line, term); err != nil {
			t.Fatalf("%s: %v", flags, err)
		}

		_, closeLog := line.Node.openLog(term, func(l *commandLine) logFlags { return l.Node.logFlags })
		closeLog()
		if got := log.String(); !strings.Contains(got, want) || strings.Contains(got, "ignored") != (want != "") {
			t.Errorf("%s: got the log %q, want %q", flags, got, want)
		}
	}
}
