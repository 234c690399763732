package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path"
)

const clientDir = "dataplane/client/js/"

var npmFiles = []string{clientDir + "package.json", clientDir + "holdfast.js", clientDir + "holdfast.d.ts", "LICENSE"}

// writeNPMPackage writes the JavaScript client as npm pack would, with the release's version and time.
func (r release) writeNPMPackage(w io.Writer) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)

	for _, source := range npmFiles {
		content, err := os.ReadFile(source)
		if err != nil {
			return err
		}

		name := path.Base(source)
		if name == "package.json" {
			content = bytes.Replace(content, []byte("0.0.0"), []byte(r.version), 1)
		}
		if err := r.addFile(archive, path.Join("package", name), 0o644, content); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
