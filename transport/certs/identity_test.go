package certs_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

func TestIdentityIsComparedByteByByte(t *testing.T) {
	t.Parallel()
	for _, uri := range []string{"holdfast://shop/node/n1", "holdfast://Shop_1.eu/coordinator/c.1_x", "holdfast://s/client/admin", "holdfast://s/follower/.."} {
		if i, err := certs.ParseIdentity(uri); err != nil || i.String() != uri {
			t.Errorf("%s: got %s, %v, want the same", uri, i, err)
		}
	}

	for _, uri := range []string{
		"", "holdfast://", "HOLDFAST://shop/node/n1", "holdfast://shop/Node/n1",
		"holdfast://shop/node/n%31", "holdfast://shop/node/n1/", "holdfast://shop/node/",
		"holdfast://shop/node/n1#", "holdfast://shop/node/n1?", "holdfast:///node/n1",
		"holdfast://shop//n1", "holdfast://shop./node/n1", "holdfast://a..b/node/n1",
		"spiffe://shop/node/n1", "holdfast://shop:1/node/n1", "holdfast://u@shop/node/n1",
		"holdfast://shop/node/" + strings.Repeat("n", 256), "holdfast://shop/node/n\u00e9",
	} {
		if i, err := certs.ParseIdentity(uri); err == nil {
			t.Errorf("%q: got %+v, want an error", uri, i)
		}
	}
}

func TestCertificateHasOneURI(t *testing.T) {
	t.Parallel()
	a, key := newCA(t)
	dir := newDir(t, a, identity(certs.Node, "n1"))

	for uris, want := range map[string]string{
		"":                        "has no URI",
		"holdfast://shop/node/n2": "belongs to holdfast://shop/node/n2, want holdfast://shop/node/n1",
		"holdfast://shop/node/n1 holdfast://shop/node/n1": "has 2 URIs",
		"holdfast://shop/node/n1 spiffe://shop/n1":        "has 2 URIs",
		"holdfast://shop/node/n%31":                       "letters, digits",
		"holdfast://shop/node/N1":                         "belongs to holdfast://shop/node/N1",
	} {
		writeCustom(t, dir, key, func(c *x509.Certificate) {
			c.URIs = nil
			for text := range strings.FieldsSeq(uris) {
				c.URIs = append(c.URIs, uri(t, text))
			}
		})

		_, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: certs.Node, Name: "n1"})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("URIs %q: got %v, want %q", uris, err, want)
		}
	}
}

// Whatever a certificate has as its names, an identity is accepted only if its text is the whole
// URI, byte by byte.
func FuzzIdentity(f *testing.F) {
	a, _ := newCA(f)
	text, err := os.ReadFile(filepath.Join(newDir(f, a, identity(certs.Node, "n1")), certs.NodeFile))
	must(f, err)
	block, _ := pem.Decode(text)
	c, err := x509.ParseCertificate(block.Bytes)
	must(f, err)

	for _, e := range c.Extensions {
		f.Add(e.Value)
	}
	for _, uri := range []string{"holdfast://shop/node/n1", "holdfast://shop/node/n%31", "HOLDFAST://shop/node/n1#"} {
		raw, err := asn1.Marshal([]asn1.RawValue{{Class: asn1.ClassContextSpecific, Tag: 6, Bytes: []byte(uri)}})
		must(f, err)
		f.Add(raw)
	}

	f.Fuzz(func(t *testing.T, names []byte) {
		uris, err := certs.URIsOf(names)
		if err != nil {
			return
		}

		c := &x509.Certificate{}
		c.Extensions = append(c.Extensions, pkixNames(names))
		i, err := certs.IdentityOf(c)
		if err != nil {
			return
		}

		if want := []string{i.String()}; !slices.Equal(uris, want) {
			t.Errorf("got the URIs %q, want only that of the identity, %q", uris, want)
		}
		if err := i.Validate(); err != nil {
			t.Errorf("URIs %q: got %+v, want a valid identity: %v", uris, i, err)
		}
		if again, err := certs.ParseIdentity(i.String()); err != nil || again != i {
			t.Errorf("parse %s: got %+v, %v", i, again, err)
		}
	})
}

func FuzzParseCertificates(f *testing.F) {
	a, _ := newCA(f)
	text, err := os.ReadFile(filepath.Join(newDir(f, a, identity(certs.Node, "n1")), certs.NodeFile))
	must(f, err)
	f.Add(text)
	f.Add([]byte("# comment\n-----BEGIN CERTIFICATE-----\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		all, err := certs.ParseCertificates(text)
		if err == nil && len(all) != strings.Count(string(text), "-----BEGIN CERTIFICATE-----") {
			t.Errorf("got %d certificates without an error from %q", len(all), text)
		}
	})
}

// pkixNames returns the extension that has a certificate's names.
func pkixNames(value []byte) pkix.Extension {
	return pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: value}
}
