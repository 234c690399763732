package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
)

const chartDir = "scripts/deploy/chart"

// writeChart writes what helm package would, with the release's version and time. It follows symbolic links.
func (r release) writeChart(w io.Writer) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	chart := os.DirFS(chartDir)
	err := fs.WalkDir(chart, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(chart, name)
		if err != nil {
			return err
		}
		if name == "Chart.yaml" {
			content = bytes.ReplaceAll(content, []byte("0.0.0"), []byte(r.version))
		}
		return r.addFile(archive, path.Join("holdfast", name), 0o644, content)
	})
	return errors.Join(err, archive.Close(), compressed.Close())
}
