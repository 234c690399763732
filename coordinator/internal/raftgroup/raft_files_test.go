package raftgroup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// testStore is a data directory that is open as in a coordinator, but without Raft.
type testStore struct {
	*raftFiles
	dir *directory
}

// withStore opens a directory as a starting coordinator does, and calls use.
func withStore(path string, use func(testStore) error) error {
	log := slog.New(slog.DiscardHandler)
	d := &directory{config: &Config{ID: "c1", DataDir: path}, log: log, scope: lifecycle.New(log, func(context.Context) error { return nil })}
	defer d.scope.Cancel()
	err := d.open()
	defer d.lock.Unlock()
	if err == nil && !d.record().RaftStarted {
		err = errors.Join(d.update(func(m *memberRecord) { m.InitialMembers = Group{{ID: "c2", Store: 2}} }), d.createRaftFiles(nil))
	}
	if err != nil {
		return err
	}
	files, err := openRaftFiles(path, &d.progress, hclog.NewNullLogger(), func(error) {})
	if err != nil {
		return err
	}
	defer files.Close()
	return use(testStore{files, d})
}

func TestAbandonedStartTakesNoLock(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.DiscardHandler)
	d := &directory{config: &Config{ID: "c1", DataDir: t.TempDir()}, log: log, scope: lifecycle.New(log, nil)}
	d.scope.Cancel()
	if err := d.open(); !errors.Is(err, context.Canceled) || d.lock != nil {
		t.Errorf("got %v and the lock %v, want a cancellation and no lock", err, d.lock)
	}
}

func (s testStore) appendEntries(term, from, to uint64) error {
	var logs []*raft.Log
	for index := from; index <= to; index++ {
		logs = append(logs, &raft.Log{Index: index, Term: term, Data: fmt.Append(nil, "command ", index), AppendedAt: time.Unix(1e9, 7)})
	}
	return s.log.StoreLogs(logs)
}

func (s testStore) snapshot(term, index uint64) error {
	// A snapshot's name has the time in milliseconds, and a retry must get another name.
	for began := time.Now().UnixMilli(); time.Now().UnixMilli() == began; {
		runtime.Gosched()
	}
	_, transport := raft.NewInmemTransport("")
	sink, err := s.snapshots.Create(1, index, term, raft.Configuration{Servers: []raft.Server{{ID: "c1", Address: "a1"}}}, 1, transport)
	if err != nil {
		return err
	}
	fmt.Fprint(sink, "state ", index)
	return sink.Close()
}

// history has each kind of write to a data directory.
var history = []func(testStore) error{
	func(s testStore) error { return nil },
	func(s testStore) error { return s.log.SetUint64([]byte("term"), 3) },
	func(s testStore) error { return s.appendEntries(1, 1, 2) },
	func(s testStore) error { return s.appendEntries(3, 3, 6) },
	func(s testStore) error { return s.log.DeleteRange(3, 6) }, // a new leader replaces these entries
	func(s testStore) error { return s.appendEntries(2, 3, 4) },
	func(s testStore) error { return s.snapshot(2, 3) },
	func(s testStore) error { return s.log.DeleteRange(1, 2) },
	func(s testStore) error { return s.snapshot(4, 10) }, // the leader sends a snapshot
	func(s testStore) error { return s.log.DeleteRange(3, 4) },
	func(s testStore) error { return s.dir.update(func(m *memberRecord) { m.Generation = 5 }) },
	func(s testStore) error { return s.appendEntries(4, 11, 12) },
	func(s testStore) error { return s.log.Set([]byte("candidate"), []byte("c2")) },
}

// image has the content of each file of a directory.
type image map[string][]byte

func readImage(t *testing.T, dir string) image {
	files := image{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[path], err = os.ReadFile(filepath.Join(dir, path))
		}
		return err
	}))
	return files
}

// with returns the image with another content of one file. nil deletes the file.
func (files image) with(name string, content []byte) image {
	files = maps.Clone(files)
	files[name] = content
	return files
}

// load starts on the image, and returns all that Raft and the coordinator would read.
func (files image) load(t *testing.T) (string, error) {
	dir := t.TempDir()
	defer os.RemoveAll(dir)
	for name, content := range files {
		if content != nil {
			path := filepath.Join(dir, name)
			must(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600))
		}
	}

	var out strings.Builder
	err := withStore(dir, func(s testStore) error {
		fmt.Fprintln(&out, s.dir.record(), s.log.vote)
		list, err := s.snapshots.List()
		must(t, err)
		first := uint64(1)
		for _, m := range list {
			_, r, err := s.snapshots.Open(m.ID)
			must(t, err)
			fmt.Fprintln(&out, m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, m.Size)
			io.Copy(&out, r)
			first = m.Index + 1
		}

		last, err := s.log.LastIndex()
		must(t, err)
		for index := first; index <= last; index++ {
			var l raft.Log
			must(t, s.log.GetLog(index, &l))
			fmt.Fprintln(&out, l.Index, l.Term, l.Type, string(l.Data), string(l.Extensions), l.AppendedAt.UnixNano())
		}
		return nil
	})
	return out.String(), err
}

// runHistory returns the directory before Raft's first start, and after each write of history.
func runHistory(t *testing.T) []image {
	dir := t.TempDir()
	_, err := readOrCreateRecord(dir, "c1")
	must(t, err)
	images := []image{readImage(t, dir)}
	must(t, withStore(dir, func(s testStore) error {
		for _, write := range history {
			must(t, write(s))
			images = append(images, readImage(t, dir))
		}
		return nil
	}))
	return images
}

// Damage to one file is either reported, or changes nothing that the coordinator reads.
func TestEveryDamageOfEveryFile(t *testing.T) {
	t.Parallel()
	images := runHistory(t)
	intact := images[len(images)-1]
	want, err := intact.load(t)
	must(t, err)

	for kind, damage := range map[string]func(whole []byte) (variants [][]byte){
		"deletion": func([]byte) [][]byte { return [][]byte{nil} },
		"bit": func(whole []byte) (variants [][]byte) {
			for at, b := range whole {
				if b != 0 && b != ' ' && (at%7 == 0 || (len(whole) < progressSize && '0' <= b && b <= '9')) {
					variants = append(variants, slices.Concat(whole[:at], []byte{b ^ 1}, whole[at+1:]))
				}
			}
			return variants
		},
		"zeroed block": func(whole []byte) (variants [][]byte) {
			for at := 0; at < len(whole); at += 4096 {
				zeroed := bytes.Clone(whole)
				clear(zeroed[at:min(at+4096, len(whole))])
				variants = append(variants, zeroed)
			}
			return variants
		},
		"truncation": func(whole []byte) (variants [][]byte) {
			for i := range 16 {
				variants = append(variants, whole[:len(whole)*i/16])
			}
			return variants
		},
	} {
		for name, whole := range intact {
			t.Run(filepath.Base(name)+"/"+kind, func(t *testing.T) {
				t.Parallel()
				for i, content := range damage(whole) {
					got, err := intact.with(name, content).load(t)
					if got != want && (name == progressFile || !errors.Is(err, ErrDataDirDamaged)) {
						t.Fatalf("variant %d: got error %v and\n%s\nwant\n%s", i, err, got, want)
					}
				}
			})
		}
	}
}

// A flipped bit in a page ID can lead to a free page with entries that a new leader has replaced, whose indexes and
// checksums are valid.
func TestReplacedEntriesNeverReturn(t *testing.T) {
	t.Parallel()
	pageSize := os.Getpagesize()
	last := uint64(pageSize / 16) // the entries fill several leaves below one branch

	dir := t.TempDir()
	must(t, withStore(dir, func(s testStore) error { return s.appendEntries(1, 1, 4*last) }))
	before := readImage(t, dir)[raftFile]
	oldRoot, _ := findPages(t, dir)

	must(t, withStore(dir, func(s testStore) error {
		return errors.Join(s.log.DeleteRange(1, 4*last), s.appendEntries(2, 1, last))
	}))
	files := readImage(t, dir)
	root, free := findPages(t, dir)

	// Which freed pages survive is a matter of chance, so put the old first leaf on one. A page begins with its own ID.
	const firstChildAt = 24 // the position of the first child's ID in a branch
	oldLeaf := int(binary.NativeEndian.Uint64(before[oldRoot*pageSize+firstChildAt:]))
	copy(files[raftFile][free*pageSize:], before[oldLeaf*pageSize:][:pageSize])
	binary.NativeEndian.PutUint64(files[raftFile][free*pageSize:], uint64(free))
	_, err := files.load(t)
	must(t, err)

	binary.NativeEndian.PutUint64(files[raftFile][root*pageSize+firstChildAt:], uint64(free))
	if got, err := files.load(t); !errors.Is(err, ErrDataDirDamaged) {
		t.Errorf("got error %v and\n%.300s\nwant damage to be reported", err, got)
	}
}

func TestRunningCoordinatorNoticesReplacedEntries(t *testing.T) {
	t.Parallel()
	const last = 10
	for name, use := range map[string]func(testStore) error{
		"read":     func(s testStore) error { return s.log.GetLog(last, new(raft.Log)) },
		"append":   func(s testStore) error { return s.appendEntries(2, last+1, last+1) },
		"deletion": func(s testStore) error { return s.log.DeleteRange(1, 2) },
	} {
		dir := t.TempDir()
		var replaced raft.Log
		must(t, withStore(dir, func(s testStore) error {
			must(t, s.appendEntries(1, 1, last), s.log.BoltStore.GetLog(last, &replaced))
			return errors.Join(s.log.DeleteRange(last, last), s.appendEntries(2, last, last))
		}))

		must(t, withStore(dir, func(s testStore) error {
			must(t, s.log.BoltStore.StoreLog(&replaced)) // the file now returns what a free page would
			if err := use(s); !errors.Is(err, errReplaced) {
				t.Errorf("%s: got %v, want %v", name, err, errReplaced)
			}
			return nil
		}))
	}
}

func TestReadBesideReplacementIsNoDamage(t *testing.T) {
	t.Parallel()
	must(t, withStore(t.TempDir(), func(s testStore) error {
		ctx, stop := context.WithCancel(t.Context())
		var reading sync.WaitGroup
		defer reading.Wait()
		defer stop()
		reading.Go(func() {
			for ctx.Err() == nil {
				if err := s.log.GetLog(1, new(raft.Log)); err != nil && !errors.Is(err, raft.ErrLogNotFound) {
					t.Error(err)
					return
				}
			}
		})

		for term := range uint64(50) {
			must(t, s.appendEntries(term+1, 1, 1), s.log.DeleteRange(1, 1))
		}
		return nil
	}))
}

// findPages returns the IDs of two pages of raft.db: the root of the entries, and a free page that the next commits
// are unlikely to use.
func findPages(t *testing.T, dir string) (root, free int) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, raftFile), 0o600, &bbolt.Options{ReadOnly: true, PreLoadFreelist: true})
	must(t, err)
	defer db.Close()

	var all []int
	must(t, db.View(func(tx *bbolt.Tx) error {
		root = int(tx.Bucket([]byte(entriesBucket)).Root())
		for id := range int(tx.Size()) / db.Info().PageSize {
			if page, _ := tx.Page(id); page.Type == "free" {
				all = append(all, id)
			}
		}
		return nil
	}))
	return root, all[len(all)/2]
}

// After each write, each file is replaced by each of its older versions.
func TestOlderVersionOfEveryFile(t *testing.T) {
	t.Parallel()
	images := runHistory(t)
	for now := 1; now < len(images); now++ {
		want, err := images[now].load(t)
		must(t, err)
		for name, whole := range images[now] {
			tried := map[string]bool{string(whole): true}
			for then, older := range images[:now] {
				var content []byte
				for oldName := range older {
					if filepath.Base(oldName) == filepath.Base(name) {
						content = older[oldName]
					}
				}
				if tried[string(content)] {
					continue
				}
				tried[string(content)] = true

				// A deleted suffix may return until the next append, as it does after a crash.
				got, err := images[now].with(name, content).load(t)
				if !strings.HasPrefix(got, want) && !errors.Is(err, ErrDataDirDamaged) {
					t.Errorf("%s of step %d in step %d: got error %v and\n%s\nwant\n%s", name, then, now, err, got, want)
				}
			}
		}
	}
}

// Each write is interrupted at one of its two files, and the directory opens again.
func TestInterruptedWriteIsNoDamage(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(testStore) error{
		raftFile:     func(s testStore) error { return s.log.Close() },
		progressFile: func(s testStore) error { return s.dir.progress.file.Close() },
	} {
		dir := t.TempDir()
		for step, write := range history {
			must(t, withStore(dir, func(s testStore) error {
				must(t, interrupt(s))
				_ = write(s)
				return nil
			}))
			if err := withStore(dir, write); err != nil {
				t.Fatalf("step %d, interrupted at %s: %v", step, name, err)
			}
		}
	}
}

// BenchmarkAppend shows what the checksum and the progress file add to an append.
// Both kinds of append alternate, so other load on the disk affects them alike.
func BenchmarkAppend(b *testing.B) {
	times := map[string][]time.Duration{}
	must(b, withStore(b.TempDir(), func(s testStore) error {
		entry := &raft.Log{Term: 1, Data: make([]byte, 200)}
		for b.Loop() {
			for name, store := range map[string]raft.LogStore{"plain": s.log.BoltStore, "checked": s.log} {
				entry.Index++
				began := time.Now()
				must(b, store.StoreLog(entry))
				times[name] = append(times[name], time.Since(began))
			}
		}
		return nil
	}))
	for name, list := range times {
		slices.Sort(list)
		b.ReportMetric(float64(list[len(list)/2].Microseconds()), name+"-median-µs")
	}
}
