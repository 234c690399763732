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

// archive has the files of a bundle, by their paths. A bundle is a tar file, so that a machine without systemd can use it too.
type archive map[string][]byte

// maxArchiveSize limits what is read of a file that may be no bundle.
const maxArchiveSize = 4 << 20

func (a archive) encode() []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(a)) {
		errs = append(errs, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(a[name])), ModTime: time.Now().Truncate(time.Second)}))
		_, err := w.Write(a[name])
		errs = append(errs, err)
	}
	if err := errors.Join(append(errs, w.Close())...); err != nil {
		panic(err) // the names are constants, and a buffer takes every write
	}
	return b.Bytes()
}

// decodeArchive returns the regular files of a tar file. Their names are not trusted: the caller asks for those that it needs.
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
