package certs_test

import (
	"bytes"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

// gauge returns the sum of a metric's values.
func gauge(t *testing.T, r prometheus.Gatherer, name string) (sum float64) {
	t.Helper()
	for _, v := range gauges(t, r, name, "") {
		sum += v
	}
	return sum
}

// gauges returns the values of a metric by one of its labels.
func gauges(t *testing.T, r prometheus.Gatherer, name, label string) map[string]float64 {
	t.Helper()
	values := map[string]float64{}
	families, err := r.Gather()
	must(t, err)

	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() != name {
				continue
			}
			by := ""
			for _, l := range m.GetLabel() {
				if l.GetName() == label {
					by = l.GetValue()
				}
			}
			values[by] += m.GetGauge().GetValue()
		}
	}
	return values
}

// A server does not start with certificates that would not work. If such certificates replace good
// ones while it runs, it keeps the good ones.
func TestBadCertificatesAreRejected(t *testing.T) {
	t.Parallel()
	a, key := newCA(t)
	other, _ := newCA(t)

	write := func(name string, change func([]byte) []byte) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) {
			text, err := os.ReadFile(filepath.Join(dir, name))
			must(t, err)
			must(t, os.WriteFile(filepath.Join(dir, name), change(text), 0o600))
		}
	}
	custom := func(change func(*x509.Certificate)) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) { writeCustom(t, dir, key, change) }
	}

	for name, c := range map[string]struct {
		inject func(t *testing.T, dir string)
		want   string
	}{
		"expired":            {custom(func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }), "expired at"},
		"not valid yet":      {custom(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(10 * time.Minute) }), "valid only from"},
		"of another node":    {custom(func(c *x509.Certificate) { c.URIs[0].Path = "/node/n2" }), "belongs to holdfast://shop/node/n2"},
		"of a client":        {custom(func(c *x509.Certificate) { c.URIs[0].Path = "/client/n1" }), "belongs to holdfast://shop/client/n1"},
		"of another cluster": {custom(func(c *x509.Certificate) { c.URIs[0].Host = "mall" }), "belongs to holdfast://mall/node/n1"},
		"without the host":   {custom(func(c *x509.Certificate) { c.DNSNames = []string{"n2.example"} }), "n1.example"},
		"for servers only": {
			custom(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }),
			"lacks the extended key usage clientAuth",
		},
		"for clients only": {
			custom(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }),
			"lacks the extended key usage serverAuth",
		},
		"no CA":        {write(certs.CAFile, func([]byte) []byte { return nil }), "ca.crt has no certificate"},
		"CA truncated": {write(certs.CAFile, func(b []byte) []byte { return b[:len(b)/2] }), "truncated"},
		"CA damaged":   {write(certs.CAFile, func(b []byte) []byte { return append(b, "garbage"...) }), "not part of a certificate"},
		"key with a passphrase": {write(certs.NodeKeyFile, func([]byte) []byte {
			return []byte("-----BEGIN ENCRYPTED PRIVATE KEY-----\n")
		}), "is encrypted with a passphrase"},
		"CA is a leaf": {write(certs.CAFile, func([]byte) []byte {
			text, err := os.ReadFile(filepath.Join(newDir(t, a, identity(certs.Node, "n1")), certs.NodeFile))
			must(t, err)
			return text
		}), "is not the certificate of a CA"},
		"CA of others": {write(certs.CAFile, func([]byte) []byte {
			text, err := os.ReadFile(filepath.Join(newDir(t, other, identity(certs.Node, "n1")), certs.CAFile))
			must(t, err)
			return text
		}), "no CA in ca.crt has signed"},
		"another key": {write(certs.NodeKeyFile, func([]byte) []byte {
			text, err := os.ReadFile(filepath.Join(newDir(t, a, identity(certs.Node, "n1")), certs.NodeKeyFile))
			must(t, err)
			return text
		}), "node.key does not belong to it"},
		"readable key": {func(t *testing.T, dir string) { must(t, os.Chmod(filepath.Join(dir, certs.NodeKeyFile), 0o644)) }, "chmod 600"},
		"key of the CA": {func(t *testing.T, dir string) {
			text, err := os.ReadFile(key)
			must(t, err, os.WriteFile(filepath.Join(dir, certs.CAKeyFile), text, 0o600))
		}, "is in the directory of a server"},
		"no key": {func(t *testing.T, dir string) { must(t, os.Remove(filepath.Join(dir, certs.NodeKeyFile))) }, "no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := newDir(t, a, identity(certs.Node, "n1"))
			registry := prometheus.NewRegistry()
			log := new(bytes.Buffer)
			config := certs.Config{
				Dir: dir, Cluster: "shop", Role: certs.Node, Name: "n1", Hosts: []string{"n1.example"},
				Logger: slog.New(slog.NewTextHandler(log, nil)),
			}

			s, err := certs.Open(config)
			must(t, err)
			defer s.Close()
			registry.MustRegister(certmetrics.Collector(s))

			before := s.Generation()
			c.inject(t, dir)
			for range 2 {
				if err := s.Reload(); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("reload: got %v, want %q", err, c.want)
				}
			}
			if got := s.Generation(); got != before {
				t.Errorf("got generation %v, want the old certificates of generation %v", got, before)
			}
			if got := gauge(t, registry, "holdfast_certificate_reload_failed"); got != 1 {
				t.Errorf("got %v in the metric of failed reloads, want 1", got)
			}
			if n := strings.Count(log.String(), "the old ones stay in use"); n != 1 {
				t.Errorf("got %d log lines about the old certificates, want 1: %s", n, log)
			}

			if s, err := certs.Open(config); err == nil {
				s.Close()
				t.Error("a start with these certificates succeeds")
			}
		})
	}
}

// An old CA may stay in the file after its expiry, or the next start would fail.
func TestExpiredCAIsNotAnError(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	dir := newDir(t, a, identity(certs.Node, "n1"))
	expired := filepath.Join(t.TempDir(), certs.CAKeyFile)
	_, err := createCA(expired, -time.Minute)
	must(t, err)
	old, err := os.ReadFile(filepath.Join(filepath.Dir(expired), certs.CAFile))
	must(t, err)
	now, err := os.ReadFile(filepath.Join(dir, certs.CAFile))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, certs.CAFile), append(append(old, "# the next one\n"...), now...), 0o600))
	open(t, dir, identity(certs.Node, "n1"))
}

// Kubernetes replaces the files of a secret by exchanging a symbolic link to their directory.
func TestSymbolicLinksAreFollowed(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	dir := t.TempDir()
	links := t.TempDir()
	swap := func(version string) {
		t.Helper()
		target := filepath.Join(dir, version)
		_, err := a.Write(target, identity(certs.Node, "n1"), nil, time.Hour, false)
		must(t, err, os.Symlink(target, filepath.Join(links, "next")), os.Rename(filepath.Join(links, "next"), filepath.Join(links, "..data")))
	}

	swap("1")
	for _, name := range []string{certs.CAFile, certs.NodeFile, certs.NodeKeyFile} {
		must(t, os.Symlink(filepath.Join("..data", name), filepath.Join(links, name)))
	}
	s := open(t, links, identity(certs.Node, "n1"))

	for _, version := range []string{"2", "3", "4"} {
		before := s.Generation()
		swap(version)
		if err := s.Reload(); err != nil || s.Generation() == before {
			t.Fatalf("exchange %s: got %v and the old certificate, want the new one", version, err)
		}
	}
}

// Contents decide, not times. A key that arrives before its certificate is not an error for long.
func TestFilesArriveOneAfterAnother(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	dir := newDir(t, a, identity(certs.Node, "n1"))
	next := newDir(t, a, identity(certs.Node, "n1"))
	s := open(t, dir, identity(certs.Node, "n1"))
	before := s.Generation()
	old := time.Now().Add(-time.Hour)
	move := func(name string) {
		path := filepath.Join(dir, name)
		must(t, os.Rename(filepath.Join(next, name), path), os.Chtimes(path, old, old))
	}

	move(certs.NodeKeyFile)
	if err := s.Reload(); err == nil || s.Generation() != before {
		t.Errorf("key without its certificate: got %v, want an error and the old certificate", err)
	}

	move(certs.NodeFile)
	if err := s.Reload(); err != nil || s.Generation() == before {
		t.Errorf("key and certificate: got %v, want the new certificate", err)
	}
}

func TestFilesMayHaveByteOrderMarks(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	dir := newDir(t, a, identity(certs.Node, "n1"))
	for _, name := range []string{certs.CAFile, certs.NodeFile, certs.NodeKeyFile} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err, os.WriteFile(filepath.Join(dir, name), append([]byte("\ufeff"), text...), 0o600))
	}

	if got := open(t, dir, identity(certs.Node, "n1")).Identity(); got != identity(certs.Node, "n1") {
		t.Errorf("got the identity %s, want that of n1", got)
	}
}

func TestClientNeedsNoCertificate(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	dir := newDir(t, a, identity(certs.Node, "n1"))
	s, err := certs.Open(certs.Config{Dir: dir, Role: certs.Client})
	must(t, err)
	defer s.Close()
	if got := s.Identity(); got != (certs.Identity{}) {
		t.Errorf("got the identity %s, want none", got)
	}

	_, err = a.Write(dir, identity(certs.Client, "admin"), nil, time.Hour, false)
	must(t, err, s.Reload())
	if got := s.Identity(); got != identity(certs.Client, "admin") {
		t.Errorf("got the identity %s, want the new client's", got)
	}

	if _, err := a.Write(dir, identity(certs.Client, "other"), nil, time.Hour, false); !errors.Is(err, errExists) {
		t.Errorf("second client: got %v, want %v", err, errExists)
	}
}
