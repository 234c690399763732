package certs

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"
)

// Certificate describes a certificate in a directory.
type Certificate struct {
	File      string    `json:"file"`
	Owner     string    `json:"owner"` // the identity, or a CA's subject
	Serial    string    `json:"serial"`
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Hosts     []string  `json:"hosts"` // host names and IP addresses
}

// List returns the certificates in a directory, without intermediate ones. It does not check
// whether the certificates are valid.
func List(dir string) ([]Certificate, error) {
	all := []Certificate{}
	for _, name := range []string{CAFile, NodeFile, ClientFile} {
		text, err := readFile(dir, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		found, err := parseCertificates(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, name), err)
		}
		for i, c := range found {
			if i > 0 && name != CAFile {
				break
			}
			one := Certificate{File: name, Owner: ownerOf(c), Serial: serialOf(c), NotBefore: c.NotBefore, NotAfter: c.NotAfter, Hosts: append([]string{}, c.DNSNames...)}
			for _, ip := range c.IPAddresses {
				one.Hosts = append(one.Hosts, ip.String())
			}
			all = append(all, one)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s has no certificates: want %s, %s or %s", dir, CAFile, NodeFile, ClientFile)
	}
	return all, nil
}
