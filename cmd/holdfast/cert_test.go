package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Each command makes a directory with which its process can start.
func TestCertCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	began := time.Now()
	at := func(name string) string { return filepath.Join(dir, name) }
	mustExecute := func(args ...string) string {
		t.Helper()
		code, out, errOut := execute(t, "", args...)
		if code != exitOK {
			t.Fatalf("holdfast %q: got exit code %d: %s", args, code, errOut)
		}
		return out
	}
	mustExecute("cert", "create-ca", "--certs-dir", at("ca"), "--cluster-name", "shop")
	key := filepath.Join(at("ca"), "ca.key")
	for _, c := range []struct {
		name, command string
		hosts         []string
		role          certs.Role
	}{
		{"n1", "create-node", []string{"10.0.0.1", "127.0.0.1", "n1.example"}, certs.Node},
		{"c1", "create-coordinator", []string{"c1.example"}, certs.Coordinator},
		{"admin", "create-client", nil, certs.Client}, {"watcher", "create-follower", nil, certs.Follower},
	} {
		command := append([]string{"cert", c.command, c.name, "--certs-dir", at(c.name), "--ca-key", key}, c.hosts...)
		mustExecute(command...)
		s, err := certs.Open(certs.Config{Dir: at(c.name), Cluster: "shop", Role: c.role, Name: c.name, Hosts: c.hosts})
		if err != nil {
			t.Errorf("%s: %v", c.command, err)
			continue
		}
		s.Close()
		if code, _, errOut := execute(t, "", command...); code != exitUsage || !strings.Contains(errOut, "exists already") {
			t.Errorf("%s again: got exit code %d, %s, want %d", c.command, code, errOut, exitUsage)
		}
		mustExecute(append(command, "--overwrite")...)
		if info, err := os.Stat(at(c.name)); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: got the mode %v, %v, want 0700", c.command, info.Mode(), err)
		}
	}
	var listed struct{ Certificates []certs.Certificate }
	if err := json.Unmarshal([]byte(mustExecute("cert", "list", "--certs-dir", at("n1"), "--json")), &listed); err != nil {
		t.Fatal(err)
	}
	if all := listed.Certificates; len(all) != 2 || all[1].Owner != "holdfast://shop/node/n1" || len(all[1].Hosts) != 5 {
		t.Errorf("cert list: got %+v", all)
	}
	for _, c := range listed.Certificates { // clocks of other machines may be behind
		if c.NotBefore.Before(began.Add(-time.Hour-time.Second)) || c.NotBefore.After(time.Now().Add(-time.Hour)) {
			t.Errorf("%s: the certificate began at %v, want an hour ago", c.File, c.NotBefore)
		}
	}
	mustExecute("cert", "create-ca", "--certs-dir", at("open"), "--cluster-name", "shop")
	if err := os.Chmod(filepath.Join(at("open"), "ca.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	if code, _, errOut := execute(t, "", "cert", "create-node", "n1", "--certs-dir", at("open")); code != exitUsage ||
		!strings.Contains(errOut, "other users can read the key: run chmod 600") {
		t.Errorf("ca.key that others can read: got exit code %d, %s, want an error", code, errOut)
	}
	for name, args := range map[string][]string{
		"no such key":      {"create-node", "n1", "--certs-dir", at("n9"), "--ca-key", at("none")},
		"invalid name":     {"create-node", "n/1", "--certs-dir", at("n9"), "--ca-key", key},
		"host with a port": {"create-node", "n1", "n1.example:7070", "--certs-dir", at("n9"), "--ca-key", key},
		"another CA":       {"create-ca", "--certs-dir", at("ca"), "--cluster-name", "shop"},
		"invalid cluster":  {"create-ca", "--certs-dir", at("ca2"), "--cluster-name", "a b"},
	} {
		if code, _, errOut := execute(t, "", append([]string{"cert"}, args...)...); code != exitUsage {
			t.Errorf("%s: got exit code %d, want %d: %s", name, code, exitUsage, errOut)
		}
	}
}
