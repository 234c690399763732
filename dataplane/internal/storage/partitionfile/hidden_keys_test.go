package partitionfile

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// contents is what a file must contain: the entry that has set each key, or deleted it.
type contents map[string]*entry.Entry

func (c contents) apply(entries []*entry.Entry) {
	for _, e := range entries {
		c[string(e.Key)] = e
	}
}

// check reads each key, the short lists in both directions from it, and the end of the file. It returns the first wrong
// result, and the first error.
func (c contents) check(f *File) (wrong, failure error) {
	keys := slices.Sorted(maps.Keys(c))
	present := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return c[key].Kind == entry.Delete })

	isWanted := func(i ScanItem, key string) bool { return string(i.Key) == key && i.Version == c[key].Version() }
	checkBefore := func(bound []byte, preceding []string) error {
		f.ClearCorrupt()
		want := slices.Clone(preceding[max(0, len(preceding)-2):])
		slices.Reverse(want)
		items, err := listBefore(f, bound, 2)
		if err == nil && !slices.EqualFunc(items, want, isWanted) {
			return fmt.Errorf("list before %.12q: got %d items that are not the newest of %.12q", bound, len(items), want)
		}
		failure = cmp.Or(failure, err)
		return nil
	}

	if wrong := checkBefore(nil, present); wrong != nil {
		return wrong, nil
	}
	for _, key := range keys {
		f.ClearCorrupt() // each read may be the first one
		e := c[key]
		value, version, found, err := f.get(e.Key)
		isRight := found == (e.Kind == entry.Put) && (!found || (version == e.Version() && bytes.Equal(value, e.Value)))
		if err == nil && !isRight {
			return fmt.Errorf("get %.12q: got %t and %+v, want the result of entry %d", key, found, version, e.Sequence), nil
		}
		failure = cmp.Or(failure, err)

		f.ClearCorrupt()
		next, _ := slices.BinarySearch(present, key)
		want := present[next:min(next+2, len(present))]
		items, err := listKeys(f, e.Key, 2)
		if err == nil && !slices.EqualFunc(items, want, isWanted) {
			return fmt.Errorf("list from %.12q: got %d items that are not the newest of %.12q", key, len(items), want), nil
		}
		failure = cmp.Or(failure, err)

		if wrong := checkBefore(e.Key, present[:next]); wrong != nil {
			return wrong, nil
		}
	}
	return nil, failure
}

// wornFile has a tree of three levels, and earlier versions of its pages. Each item takes an eighth of a page, so that
// a flipped bit in an offset leads to another item.
type wornFile struct {
	*busyFile
	want  contents
	whole []byte
}

const wornKeys = 60

func wornEntry(sequence uint64, number int) *entry.Entry {
	const valueSize = 16
	key := fmt.Sprintf("%03d%*s", number, pageSize/8-valueHeaderSize-valueSize-3, "")
	return put(sequence, key, fmt.Sprintf("%0*d", valueSize, sequence))
}

func newWornFile(t *testing.T) *wornFile {
	t.Helper()
	w := &wornFile{busyFile: &busyFile{testFile: newTestFile(t)}, want: contents{}}
	flush := func(numbers ...int) {
		var entries []*entry.Entry
		for _, n := range numbers {
			w.sequence++
			entries = append(entries, wornEntry(w.sequence, 2*n)) // odd numbers are left for new keys
		}
		w.flush(entries...)
		w.want.apply(entries)
	}

	all := rand.New(rand.NewPCG(1, 2)).Perm(wornKeys)
	flush(all...)
	flush(all[:wornKeys/2]...)
	flush(all[:wornKeys/4]...)

	if branches, _ := w.pagesOf(dataKind); len(branches) < 3 {
		t.Fatalf("got %d branches, want three levels", len(branches))
	}
	_, m := w.newestMeta()
	w.whole = readFile(t, w.path)[:int(m.pageCount)*pageSize]
	return w
}

// rootOffset returns the position in the file of the page ID of the data bucket's root.
func (w *wornFile) rootOffset() int {
	_, m := w.newestMeta()
	start := int(m.root) * pageSize
	return start + bytes.Index(w.whole[start:], dataBucket) + len(dataBucket)
}

// checkDamage opens a damaged copy of the file. A read must return the newest state or report corruption, also after a
// flush has rewritten the pages around a key.
func (w *wornFile) checkDamage(damaged []byte, around int) (isNoticed bool, err error) {
	path := w.path + ".copy"
	if err := os.WriteFile(path, damaged, 0o600); err != nil {
		return false, err
	}
	defer os.Remove(path)

	f, err := Open(path, minMapSize)
	if err != nil {
		return true, ignoreCorruption(err)
	}
	defer f.Close()
	f.db.NoSync = true
	f.db.NoGrowSync = true

	wrong, failure := w.want.check(f)
	if err := errors.Join(wrong, ignoreCorruption(failure)); err != nil {
		return false, err
	}

	// Odd rounds empty a leaf, which bbolt then merges. The others overwrite keys, and add new ones in between.
	var entries []*entry.Entry
	for i := range 8 {
		e := wornEntry(w.sequence+1+uint64(i), (around+i)%(2*wornKeys))
		if around%2 == 1 {
			e.Kind = entry.Delete
		}
		entries = append(entries, e)
	}
	if _, err := f.Write(&Flush{Meta: f.Meta(), Entries: entries}, 32<<20); err != nil {
		return true, ignoreCorruption(err)
	}

	want := maps.Clone(w.want)
	want.apply(entries)
	if wrong, _ := want.check(f); wrong != nil {
		return false, fmt.Errorf("after a flush from key %d on: %w", around, wrong)
	}
	return failure != nil, nil
}

func ignoreCorruption(err error) error {
	if disk.IsCorrupt(err) {
		return nil
	}
	return err
}

// TestNoFlipHidesAKey flips the bits of everything that leads to a value: headers, elements and keys.
func TestNoFlipHidesAKey(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	branches, leaves := w.pagesOf(dataKind)
	_, m := w.newestMeta()

	flips := 0
	noticed := 0
	for _, id := range slices.Concat(branches, []int{int(m.root), leaves[0], leaves[1], leaves[len(leaves)-1]}) {
		start := id * pageSize
		p := decodePage(w.whole[start:][:pageSize])
		firstNumber := 0
		_, _ = fmt.Sscanf(string(p.key(0)), "%03d", &firstNumber) // the list of buckets has no numbers

		var offsets []int
		for at := range pageHeaderSize + p.count*pageElementSize {
			if at%4 < 2 || at < pageHeaderSize { // the high bytes only lead out of the file
				offsets = append(offsets, at)
			}
		}
		for i := range p.count {
			keyOffset, _ := p.extent(i)
			at := pageHeaderSize + i*pageElementSize + keyOffset
			offsets = append(offsets, at, at+1, at+2)
		}

		for n := 0; n < 8*len(offsets); n += fullOrShort(1, 37) {
			at := start + offsets[n/8]
			bit := n % 8
			damaged := slices.Clone(w.whole)
			damaged[at] ^= 1 << bit
			isNoticed, err := w.checkDamage(damaged, max(0, firstNumber-9+n%17))
			if err != nil {
				t.Errorf("bit %d of byte %d in page %d: %v", bit, at-start, id, err)
			}
			flips++
			if isNoticed {
				noticed++
			}
		}
	}

	t.Logf("%d of %d flips were reported, and the others were harmless", noticed, flips)
	if noticed < flips/2 {
		t.Errorf("only %d of %d flips were reported, so the test misses the pages in use", noticed, flips)
	}
}

// TestWrongPageIDHidesNoKey replaces page IDs with those of the pages that come closest to the right one: its earlier
// versions and its descendants, which begin with the same key. For the root, it tries all free pages and all leaves.
func TestWrongPageIDHidesNoKey(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	branches, leaves := w.pagesOf(dataKind)
	pageAt := func(id int) page { return decodePage(w.whole[id*pageSize:][:pageSize]) }
	check := func(at, target int) {
		damaged := slices.Clone(w.whole)
		binary.NativeEndian.PutUint64(damaged[at:], uint64(target))
		if isNoticed, err := w.checkDamage(damaged, target); err != nil || !isNoticed {
			t.Errorf("byte %d refers to page %d: got %v, want corruption to be reported", at, target, err)
		}
	}

	earlierVersions := 0
	descendants := 0
	for target := metaPages; target < len(w.whole)/pageSize; target++ {
		other := pageAt(target)
		if other.checkKind() != nil || other.count == 0 || slices.Contains(branches, target) {
			continue
		}
		check(w.rootOffset(), target)

		for _, id := range branches {
			parent := pageAt(id)
			for i := range parent.count {
				if parent.child(i) == uint64(target) || !bytes.Equal(parent.key(i), other.key(0)) {
					continue
				}
				check(id*pageSize+pageHeaderSize+i*pageElementSize+8, target)
				if slices.Contains(leaves, target) {
					descendants++
				} else {
					earlierVersions++
				}
			}
		}
	}

	if earlierVersions == 0 || descendants == 0 {
		t.Errorf("tried %d earlier versions and %d descendants, want some of each", earlierVersions, descendants)
	}
}

func TestCorruptNameHidesNoBucket(t *testing.T) {
	t.Parallel()
	e := put(1, "key", "value")
	e.Expires = 5
	f := newTestFile(t, e)
	at := bytes.Index(readFile(t, f.path), expiryBucket)
	writeByte(t, f.path, at+1, expiryBucket[1]^1)

	if next, err := f.NextExpiry(ForExpiry); !disk.IsCorrupt(err) {
		t.Errorf("got the next expiry %d and %v, want corruption", next, err)
	}
}

// verifyEveryPage applies the checks of reads and of writes to all pages in use.
func verifyEveryPage(f *File) error {
	return f.view(ForMaintenance, func(tx *mappedTx) error {
		tx.verifyFreelist()
		tx.values().First()
		for _, name := range append(bucketNames[:], metaBucket) {
			c := tx.cursor(name)
			if c == nil {
				continue
			}
			var checks rewriteChecks
			for key, _ := c.First(); key != nil; key, _ = c.Next() {
				checks.verifyPath(c)
			}
		}
		return nil
	})
}

// TestHealthyFileIsNeverCorrupt grows and shrinks trees at random. The checks demand more than bbolt promises, such as
// that a branch stores exactly the first key of each child, so they must hold after every kind of split and merge.
func TestHealthyFileIsNeverCorrupt(t *testing.T) {
	t.Parallel()
	for seed := range uint64(fullOrShort(24, 3)) {
		random := rand.New(rand.NewPCG(seed, 0))
		f := newTestFile(t)
		f.db.NoSync = true
		f.db.NoGrowSync = true
		want := contents{}

		// Long keys make deep trees, and large values make leaves with overflow pages.
		keys := 20 << random.IntN(6)
		maxPadding := []int{1, 200, 1000}[seed%3]
		maxValueBits := 4 + random.IntN(12)
		sequence := uint64(0)
		for round := range 40 {
			deleteChance := []float64{0, 0.3, 0.5, 0.9, 1}[random.IntN(5)]
			first := random.IntN(keys)
			isRange := random.IntN(2) == 0

			var entries []*entry.Entry
			for i := range 1 + random.IntN(1+keys>>random.IntN(4)) {
				n := random.IntN(keys)
				if isRange {
					n = (first + i) % keys
				}
				sequence++
				key := fmt.Sprintf("%04d%*s", n, n*n*7919%maxPadding, "")
				e := put(sequence, key, strings.Repeat("v", random.IntN(1<<random.IntN(maxValueBits))))
				if random.Float64() < deleteChance {
					e.Kind = entry.Delete
				} else if random.IntN(2) == 0 {
					e.Expires = entry.LoggedTime(1 + random.IntN(1000))
				}
				entries = append(entries, e)
			}
			f.flush(entries...)
			want.apply(entries)

			wrong, failure := want.check(f.File)
			if err := errors.Join(wrong, failure, verifyEveryPage(f.File)); err != nil {
				t.Fatalf("seed %d, round %d: %v", seed, round, err)
			}
		}
	}
}

func TestFilesOfAllReleasesAreHealthy(t *testing.T) {
	t.Parallel()
	const golden = "../../../../scripts/golden/testdata/"
	archives, _ := filepath.Glob(golden + "*.zip") // only a malformed pattern is an error
	upgraded, _ := filepath.Glob(golden + "upgraded/*.zip")

	keys := 0
	for _, name := range append(archives, upgraded...) {
		archive, err := zip.OpenReader(name)
		if err != nil {
			t.Fatal(err)
		}
		defer archive.Close()

		for _, member := range archive.File {
			if !strings.Contains(member.Name, "partitions/") || filepath.Ext(member.Name) != ".db" {
				continue
			}
			count, err := readAllKeys(t.TempDir(), archive, member.Name)
			if err != nil {
				t.Errorf("%s in %s: %v", member.Name, name, err)
			}
			keys += count
		}
	}
	if keys == 0 {
		t.Errorf("found no keys in %d archives", len(archives))
	}
}

// readAllKeys copies a partition file to dir, verifies its pages, and looks up the gap after each key.
func readAllKeys(dir string, files fs.FS, name string) (keys int, err error) {
	path := filepath.Join(dir, "copy.db")
	content, err := fs.ReadFile(files, name)
	if err := errors.Join(err, os.WriteFile(path, content, 0o600)); err != nil {
		return 0, err
	}
	f, err := Open(path, minMapSize)
	if err != nil {
		return 0, err
	}
	defer f.Close()

	items, err := listKeys(f, nil, math.MaxInt)
	for _, item := range items {
		_, _, errAbsent := f.Lookup(ForRequest, append(item.Key, 0))
		err = errors.Join(err, errAbsent)
	}
	return len(items), errors.Join(err, verifyEveryPage(f))
}
