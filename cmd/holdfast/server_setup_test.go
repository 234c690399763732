package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A server that other machines can reach needs certificates, or --insecure.
func TestExposedServersNeedCertificates(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := []string{"node", "--id", "n1", "--data-dir", filepath.Join(dir, "n1"), "--coordinators", "127.0.0.1:1"}
	ca := filepath.Join(dir, "ca")
	ofNode := filepath.Join(dir, "n1.certs")
	ofCoordinator := filepath.Join(dir, "c1.certs")
	for _, args := range [][]string{
		{"create-ca", "--cluster-name", "shop", "--certs-dir", ca},
		{"create-node", "n1", "--certs-dir", ofNode, "--ca-key", filepath.Join(ca, "ca.key")},
		{"create-coordinator", "c1", "--certs-dir", ofCoordinator, "--ca-key", filepath.Join(ca, "ca.key")},
	} {
		if code, _, errOut := execute(t, "", append([]string{"cert"}, args...)...); code != exitOK {
			t.Fatalf("cert %q: got exit code %d: %s", args, code, errOut)
		}
	}

	withoutCluster := []string{"coordinator", "--id", "c1", "--data-dir", filepath.Join(dir, "c1"), "--peer-addr", "127.0.0.1:1"}
	coordinator := slices.Concat(withoutCluster, []string{"--initial-cluster", "c1=127.0.0.1:1"})
	for _, c := range []struct {
		server, flags []string
		want          string
	}{
		{node, []string{"--http-addr", "10.0.0.1:7070"}, "address 10.0.0.1:7070: other machines can reach it"},
		{node, []string{"--peer-addr", "n1.example:7071"}, "set --certs-dir, or --insecure"},
		{node, []string{"--http-addr", "0.0.0.0:7070", "--advertise-http-addr", "127.0.0.1:7070"}, "0.0.0.0:7070: other machines"},
		{node, []string{"--advertise-peer-addr", "[2001:db8::1]:7071"}, "other machines"},
		{node, []string{"--redis-addr", "0.0.0.0:6379"}, "0.0.0.0:6379: other machines"},
		{node, []string{"--redis-addr", "127.0.0.1:6379", "--redis-cluster-addr", ":7"}, ":7: other machines"},
		{node, []string{"--redis-addr", "127.0.0.1:6379", "--advertise-redis-cluster-addr", "n1.example:7"}, "n1.example:7: other machines"},
		{coordinator, []string{"--http-addr", "10.0.0.1:7080"}, "other machines"},
		{withoutCluster, []string{"--initial-cluster", "c1=10.0.0.1:1"}, "other machines"},
		{node, []string{"--insecure", "--certs-dir", dir}, "mutually exclusive"},
		{node, []string{"--certs-dir", dir}, "--certs-dir needs --cluster-name"},
		{node, []string{"--cluster-name", "shop"}, "--cluster-name needs --certs-dir"},
		{node, []string{"--certs-dir", dir, "--cluster-name", "shop"}, "ca.crt: no such file"},
		// The certificates have only localhost. Nothing can listen at 192.0.2.1.
		{node, []string{"--certs-dir", ofNode, "--cluster-name", "shop", "--http-addr", "192.0.2.1:7070"},
			"clients use the host 192.0.2.1, which is not in the certificate"},
		{node, []string{"--certs-dir", ofNode, "--cluster-name", "shop", "--http-addr", "192.0.2.1:7070", "--advertise-http-addr", "n1.example:7070"},
			"clients use the host n1.example"},
		{node, []string{"--certs-dir", ofNode, "--cluster-name", "shop", "--redis-addr", "192.0.2.1:6379"}, "clients use the host 192.0.2.1"},
		{coordinator, []string{"--certs-dir", ofCoordinator, "--cluster-name", "shop",
			"--http-addr", "192.0.2.1:7080", "--advertise-http-addr", "c1.example:7080"},
			"clients use the host c1.example"},
	} {
		args := append(append([]string{}, c.server...), c.flags...)
		if code, _, errOut := execute(t, "", args...); code != exitUsage || !strings.Contains(errOut, c.want) {
			t.Errorf("%s %q: got exit code %d, %s, want %d with %q", c.server[0], c.flags, code, errOut, exitUsage, c.want)
		}
	}
}

func TestCAKeyOnServer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, args := range [][]string{{"create-ca", "--cluster-name", "shop"}, {"create-node", "n1"}} {
		if code, _, errOut := execute(t, "", append(append([]string{"cert"}, args...), "--certs-dir", dir)...); code != exitOK {
			t.Fatalf("cert %q: got exit code %d: %s", args, code, errOut)
		}
	}
	code, _, errOut := execute(t, "", "node", "--id", "n1", "--data-dir", t.TempDir(), "--coordinators", "127.0.0.1:1",
		"--certs-dir", dir, "--cluster-name", "shop")
	if code != exitUsage || !strings.Contains(errOut, "Move it to a safe place") {
		t.Errorf("got exit code %d, %s, want that ca.key must not be there", code, errOut)
	}
}

func TestDefaultMachine(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ flag, listen, advertise, want string }{
		{"", "10.0.0.1:7071", "", "10.0.0.1"},
		{"", ":7071", "DB1.example.com:7071", "db1.example.com"},
		{"", "127.0.0.2:7071", "", ""},
		{"", ":7071", "localhost:7071", ""},
		{"m1", "127.0.0.1:7071", "", "m1"},
		{"m1", "10.0.0.1:7071", "", "m1"},
	} {
		if got := (addressFlags{Machine: test.flag, AdvertisePeerAddr: test.advertise}).machine(test.listen); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
