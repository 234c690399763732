package bundle

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// archive maps the paths of a bundle's files to their contents. It is encoded as a plain tar file, so that a bundle
// can also be unpacked by hand on a machine without systemd.
type archive map[string][]byte

// archiveRoot is the directory of the files at the top of an archive.
const archiveRoot = ""

// maxArchiveSize limits how much is read from a file that may not be a bundle at all.
const maxArchiveSize = 4 << 20

func (a archive) encode() []byte {
	var b bytes.Buffer
	if err := a.write(tar.NewWriter(&b)); err != nil {
		panic(err) // the names are constants, and writing to a buffer cannot fail
	}
	return b.Bytes()
}

func (a archive) write(w *tar.Writer) error {
	now := time.Now().Truncate(time.Second)
	for _, name := range slices.Sorted(maps.Keys(a)) {
		header := &tar.Header{Name: name, Mode: 0o600, Size: int64(len(a[name])), ModTime: now}
		if err := w.WriteHeader(header); err != nil {
			return err
		}
		if _, err := w.Write(a[name]); err != nil {
			return err
		}
	}
	return w.Close()
}

// decodeArchive reads the regular files of a tar file. Their names are untrusted, so callers look up the files that
// they expect and never use a name as a path.
func decodeArchive(r io.Reader) (archive, error) {
	a := archive{}
	files := tar.NewReader(io.LimitReader(r, maxArchiveSize))
	for {
		header, err := files.Next()
		switch {
		case errors.Is(err, io.EOF):
			return a, nil
		case err != nil:
			return nil, err
		case header.Size > maxArchiveSize: // a sparse file may be larger than its archive
			return nil, fmt.Errorf("%s has %d bytes", header.Name, header.Size)
		case header.Typeflag != tar.TypeReg:
			continue
		}

		if a[header.Name], err = io.ReadAll(files); err != nil {
			return nil, err
		}
	}
}
