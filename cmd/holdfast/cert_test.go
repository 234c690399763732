package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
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
	all := listed.Certificates
	if len(all) != 2 {
		t.Fatalf("cert list: got %d certificates, want 2: %+v", len(all), all)
	}
	if got, want := all[1].Owner, "holdfast://shop/node/n1"; got != want {
		t.Errorf("cert list: got the owner %s, want %s", got, want)
	}
	if got := all[1].Hosts; len(got) != 5 {
		t.Errorf("cert list: got the hosts %q, want 5", got)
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

func TestOverwrittenCertificateNamesWhatItDrops(t *testing.T) {
	t.Parallel()
	c := newComputer(t, "shop a")
	for _, step := range []struct{ command, want string }{
		{"create-node n1 a lb.example", ""},
		{"create-node n1 a lb.example b", ""},
		{"create-node n1 a", "host lb.example, host b."},
		{"create-client admin", ""},
		{"create-client anna", "identity holdfast://shop/client/admin."},
	} {
		out := c.mustRun(t, strings.Fields("cert "+step.command+" --overwrite --certs-dir "+filepath.Join(c.root, "n1"))...)
		_, got, _ := strings.Cut(out, "no longer include: ")
		if got, _, _ = strings.Cut(got, "\n"); got != step.want {
			t.Errorf("%s: got %q, want a warning about %q", step.command, out, step.want)
		}
	}
}

func TestRenewalNamesWhatItDropsAndLeavesOut(t *testing.T) {
	t.Parallel()
	c := newComputer(t, "shop a", "other b")
	dir := filepath.Join(c.asMachine(t, "shop-n1.tar").root, "etc")
	read := func(path ...string) []byte {
		content, err := os.ReadFile(filepath.Join(path...))
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	renew := func() string {
		out := t.TempDir()
		c.mustRun(t, "bundle", "create", "shop", "--renew", "--out", out)
		b, err := bundle.Read(bytes.NewReader(read(out, "shop-n1.tar")))
		if err != nil {
			t.Fatal(err)
		}
		terminal, output := c.terminal()
		if err := (&bundleInstallCommand{Renew: true}).write(terminal, b, dir, nil); err != nil {
			t.Fatal(err)
		}
		return output.String()
	}

	if out := renew(); strings.Contains(out, "Warning") {
		t.Errorf("got %q, want no warning for a machine with only the bundle's certificates", out)
	}

	// The operator adds a host, a coordinator and a CA by hand.
	node := filepath.Join(dir, "node")
	c.mustRun(t, "cert", "create-node", "n1", "a", "lb.example", "--overwrite", "--cluster-name=shop", "--certs-dir", node)
	c.mustRun(t, "cert", "create-coordinator", "c4", "--cluster-name=shop", "--certs-dir", filepath.Join(dir, "c4"))
	trusted := append(read(node, certs.CAFile), read(c.root, "user", "other", certs.CAFile)...)
	if err := os.WriteFile(filepath.Join(node, certs.CAFile), trusted, 0o600); err != nil {
		t.Fatal(err)
	}

	out := renew()
	for _, want := range []string{"host lb.example", "CA CN=other", "does not renew the certificate of holdfast://shop/coordinator/c4"} {
		if !strings.Contains(out, want) {
			t.Errorf("got %q, want %q in it", out, want)
		}
	}
}

// No certificate outlasts its CA, so every command that signs one must say when the CA is about to expire, or has.
func TestSigningWithAgedCA(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		c := newComputer(t, "shop a")
		installed := filepath.Join(c.asMachine(t, "shop-n1.tar").root, "etc")
		hosts := 0
		check := func(wantCode int, want string) {
			t.Helper()
			hosts++
			for _, command := range []string{
				"bundle create shop --renew --out",
				fmt.Sprintf("bundle create shop host%d --out", hosts),
				"cert create-client anna --certs-dir",
			} {
				dir := t.TempDir()
				terminal, output := c.terminal(append(strings.Fields(command), dir)...)
				code := runCommand(t.Context(), terminal, nil)
				mentionsCA := strings.Contains(output.String(), "the CA expire")
				if code != wantCode || mentionsCA != (want != "") || !strings.Contains(output.String(), want) {
					t.Errorf("%s: got exit code %d and %q, want %d and %q", command, code, output, wantCode, want)
				}
				if files, _ := os.ReadDir(dir); code != exitOK && len(files) > 0 {
					t.Errorf("%s has failed, but has written %v", command, files)
				}
			}
		}

		<-time.After(ca.DefaultLeafLifetime + day)
		check(exitOK, "")
		<-time.After(ca.DefaultLifetime - ca.DefaultLeafLifetime - 26*day)
		check(exitOK, "Warning: the CA expires on 2009-12-29")
		<-time.After(26 * day)
		check(exitUsage, "the CA expired on 2009-12-29")

		// The guide's steps for an expired CA lead to a bundle that a machine accepts.
		dir := filepath.Join(c.root, "user", "shop")
		next := filepath.Join(dir, "next")
		c.mustRun(t, "cert", "create-ca", "--certs-dir", next, "--cluster-name", "shop")
		for _, file := range []string{certs.CAKeyFile, certs.CAFile} {
			if err := os.Rename(filepath.Join(next, file), filepath.Join(dir, file)); err != nil {
				t.Fatal(err)
			}
		}

		out := t.TempDir()
		c.mustRun(t, "bundle", "create", "shop", "--renew", "--out", out)
		content, err := os.ReadFile(filepath.Join(out, "shop-n1.tar"))
		if err != nil {
			t.Fatal(err)
		}
		b, err := bundle.Read(bytes.NewReader(content))
		if err == nil {
			err = b.Renew(installed, nil)
		}
		if err != nil {
			t.Errorf("the renewal after the rotation: %v", err)
		}
	})
}
