package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// damageMode is a way to damage a file.
type damageMode string

const (
	flippedBit   damageMode = "bit"
	zeroedBlock  damageMode = "zeroed block"
	truncation   damageMode = "truncation"
	deletion     damageMode = "deletion"
	olderVersion damageMode = "older version"
)

// damageModes lists a mode twice if it keeps the file's name and size: such damage is harder to detect.
var damageModes = []damageMode{
	flippedBit, flippedBit, zeroedBlock, zeroedBlock, olderVersion, olderVersion, truncation, deletion,
}

const (
	blockSize      = 4096
	wholeDirectory = "."
	walTail        = "node WAL tail" // the last bytes that were written to the last WAL segment
)

// fileWeights says how often a kind of file is damaged. Other kinds have the weight 1, so a new file needs no entry.
var fileWeights = map[string]int{
	walTail: 6, "node partitions/N.db": 12, "node wal/N.wal": 3, "node store.json": 2, "node directory": 3,
	"coordinator raft.db": 8, "coordinator member.json": 2,
}

// An image holds the contents of a data directory's files, indexed by their paths in the directory.
type image map[string][]byte

func readImage(dir string) (image, error) {
	files := image{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if entry.Name() == "reserve" { // this file is large, and no process reads it
			files[path] = nil
			return nil
		}
		files[path], err = os.ReadFile(filepath.Join(dir, path))
		return err
	})
	return files, err
}

// write makes a directory match this image. present is the directory's current image.
func (files image) write(dir string, present image) (err error) {
	if len(files) == 0 {
		return os.RemoveAll(dir)
	}

	for path := range present {
		if _, stays := files[path]; !stays {
			err = errors.Join(err, os.Remove(filepath.Join(dir, path)))
		}
	}
	for path, content := range files {
		if old, exists := present[path]; !exists || !bytes.Equal(old, content) {
			full := filepath.Join(dir, path)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(full), 0o700), os.WriteFile(full, content, 0o600))
		}
	}
	return err
}

var numberInPath = regexp.MustCompile(`\b[0-9][0-9a-f]*\b`)

// byKind returns the paths of each kind of file. A kind is a role, and a path with N for each number.
func (files image) byKind(role string) map[string][]string {
	paths := map[string][]string{role + " directory": {wholeDirectory}}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		kind := role + " " + numberInPath.ReplaceAllString(path, "N")
		paths[kind] = append(paths[kind], path)
		if kind == "node wal/N.wal" {
			paths[walTail] = []string{path}
		}
	}
	return paths
}

// damage is one change of a process's files.
type damage struct {
	member *cluster.Member
	kind   string
	path   string
	mode   damageMode
	detail string
}

func roleOf(m *cluster.Member) string {
	if m.Node {
		return "node"
	}
	return "coordinator"
}

// drawDamage draws a random damage and returns it together with the resulting image, which always differs from files.
// files must not be empty. If only is set, it selects the kind of file to damage.
func drawDamage(
	random *rand.Rand,
	m *cluster.Member,
	files image,
	earlier []image,
	only string,
) (damage, image, error) {
	paths := files.byKind(roleOf(m))
	names := slices.Sorted(maps.Keys(paths))
	var weighted []string
	for _, kind := range names {
		if only == "" || only == kind {
			weighted = append(weighted, slices.Repeat([]string{kind}, max(1, fileWeights[kind]))...)
		}
	}
	if len(weighted) == 0 {
		return damage{}, nil, fmt.Errorf("-only %q: %s has only %s", only, m.Name, strings.Join(names, ", "))
	}

	d := damage{member: m, kind: pick(random, weighted)}
	for { // a deletion always changes the image
		d.mode = pick(random, damageModes)
		if d.kind == walTail && random.IntN(3) > 0 { // only small damage looks like an unfinished write
			d.mode = flippedBit
		}
		d.path = pick(random, paths[d.kind])
		damaged := d.apply(random, files, pick(random, earlier))
		if !maps.EqualFunc(files, damaged, bytes.Equal) {
			return d, damaged, nil
		}
	}
}

// apply returns the image with the damage, and sets the detail. A mode that does not fit the file changes nothing.
func (d *damage) apply(random *rand.Rand, files, older image) image {
	d.detail = ""
	if d.path == wholeDirectory {
		switch {
		case d.mode == deletion:
			return image{}
		case d.mode == olderVersion && d.member.Node: // a coordinator with an older directory could vote twice
			return older
		}
		return files
	}

	files = maps.Clone(files)
	content := bytes.Clone(files[d.path])
	switch {
	case d.mode == deletion:
		delete(files, d.path)
		return files
	case d.mode == olderVersion:
		if old, existed := older[d.path]; existed {
			content = old
		}
	case len(content) > 0:
		at := drawOffset(random, content, d.kind == walTail)
		switch d.mode {
		case flippedBit:
			content[at] ^= 1 << random.IntN(8)
		case zeroedBlock:
			at -= at % blockSize
			clear(content[at:min(at+blockSize, len(content))])
		default:
			at = pick(random, []int{0, at, at - at%blockSize})
			content = content[:at]
		}
		d.detail = fmt.Sprintf(" at byte %d of %d", at, len(files[d.path]))
	}

	files[d.path] = content
	return files
}

// drawOffset prefers the bytes that matter, without knowing the file's format. Most of a file is reserved space, which
// is filled with zeros, and the structure of a page is at its start.
func drawOffset(random *rand.Rand, content []byte, isTail bool) int {
	const edgeSize = 64 // the bytes at the start of a page, or at the end of the WAL

	// Find the part of each block that precedes its trailing zeros.
	type extent struct{ start, length int }
	var used []extent
	for start := 0; start < len(content); start += blockSize {
		block := content[start:min(start+blockSize, len(content))]
		if length := len(bytes.TrimRight(block, "\x00")); length > 0 {
			used = append(used, extent{start, length})
		}
	}

	if len(used) == 0 {
		return random.IntN(len(content))
	}
	if isTail {
		last := used[len(used)-1]
		return max(0, last.start+last.length-1-random.IntN(edgeSize))
	}

	block := pick(random, used)
	switch random.IntN(8) {
	case 0:
		return random.IntN(len(content))
	case 1: // the header of the file
		block = pick(random, used[:min(2, len(used))])
	case 2, 3, 4: // the header of the page
		block.length = min(block.length, edgeSize)
	}
	return block.start + random.IntN(block.length)
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }
