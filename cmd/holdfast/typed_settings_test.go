package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

func TestSettingsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ flag, value, want string }{
		{"--zone", "eu-1a\r", `--zone "eu-1a\r" has an invisible character`},
		{"--zone", "eu-1a ", "a space at one end"},
		{"--zone", "\ufeffeu-1a", "invisible"},
		{"--machine", "m\xff", `--machine "m\xff"`},
		{"--zone", "Zürich 1", ""},
		{"--allowed-hosts", "https://kv.example.com", "can never match"},
		{"--allowed-hosts", "a,*.example.com", "can never match"},
		{"--allowed-hosts", ".example.com", "can never match"},
		{"--allowed-hosts", "kv.example.com/", "can never match"},
		{"--allowed-hosts", "*,KV.example.com.,kv_1:443,10.0.0.1,::1,[::1]:7070", ""},
		{"--allowed-hosts", "kv.example.com:*,*:7070", ""},
		{"--coordinators", "c1=127.0.0.1:7081", `such as "127.0.0.1:7081", without an ID`},
	} {
		line, err := parseArgs(t, "node", "--id=n1", "--coordinators=a:1", "--data-dir", t.TempDir(), test.flag, test.value)
		if err != nil {
			t.Fatal(err)
		}
		err = line.Node.validateFlags()
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s %q: got %v, want %q", test.flag, test.value, err, test.want)
		}
	}
}

func TestExistingNodeKeepsItsZone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, string(datadir.Node)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkPlaceNames(directory(dir), datadir.Node, "eu-1a\r", ""); err != nil {
		t.Errorf("got %v, want the node to start", err)
	}
}

func TestServerWithoutPortIsExplained(t *testing.T) {
	t.Parallel()
	for server, wantsHint := range map[string]bool{"10.0.0.1": true, "https://kv": true, "[::1]": true, "kv:7070": false} {
		chosen := target{hint: missingPortHint([]string{server})}
		err := chosen.explain(&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded})
		if strings.Contains(err.Error(), "7070") != wantsHint {
			t.Errorf("%s: got %v, want the usual port in it: %v", server, err, wantsHint)
		}
	}
}
