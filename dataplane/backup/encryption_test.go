package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

var (
	firstKey  = key(bytes.Repeat([]byte{1}, keyBytes))
	secondKey = key(bytes.Repeat([]byte{2}, keyBytes))
)

func TestDamagedBlockIsNotReused(t *testing.T) {
	t.Parallel()
	for _, keys := range []Keys{nil, {firstKey}} {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			r.Keys = keys
			m := mustCreate(t, r, c, "a", defaultSizes)
			b.data[m.Objects[0].path()][m.Partitions[2].Snapshot[0].Offset+20] ^= 1
			b.data[m.Objects[0].path()][m.Partitions[5].Entries[0].Offset+20] ^= 1

			c.sequences[7]++
			mustCreate(t, r, c, "b", defaultSizes)
			if err := check(t, r, "b"); err != nil || !slices.Equal(c.copied, []partition.ID{2, 5}) {
				t.Errorf("got %v, and the second capture has copied %v, want the damaged partitions", err, c.copied)
			}

			b.before = func(verb, name string) error {
				return map[bool]error{true: syscall.EACCES}[verb == "get" && name == m.Objects[0].path()]
			}
			mustCreate(t, r, c, "c", defaultSizes)
			if err := check(t, r, "c"); err != nil {
				t.Errorf("after an unreadable object: %v", err)
			}
		})
	}
}

func TestEncryptionHidesContentsAndNeedsItsKey(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		r.Keys = Keys{firstKey}
		mustCreate(t, r, c, "a", smallSizes)
		for path, data := range b.data {
			if bytes.Contains(data, slices.MaxFunc(piecesOf(0, 0, false), func(a, b []byte) int { return len(a) - len(b) })) ||
				bytes.Contains(data, gzipped("")[:8]) {
				t.Errorf("%s has plain text", path)
			}
		}

		for _, keys := range []Keys{nil, {secondKey}} {
			other := Repository{Bucket: b, Keys: keys}
			if _, err := other.Create(t.Context(), c, Options{Name: "b", IsFull: true}); !errors.Is(err, ErrKey) {
				t.Errorf("create with %d wrong keys: got %v, want ErrKey", len(keys), err)
			}
			if _, err := other.Delete(t.Context(), "a"); !errors.Is(err, ErrKey) {
				t.Errorf("delete with %d wrong keys: got %v, want ErrKey", len(keys), err)
			}
			if err := check(t, other, "a"); !errors.Is(err, ErrKey) {
				t.Errorf("read with %d wrong keys: got %v, want ErrKey", len(keys), err)
			}
		}

		r.Keys = Keys{secondKey, firstKey}
		mustCreate(t, r, c, "b", smallSizes)
		if err := errors.Join(check(t, r, "a"), check(t, Repository{Bucket: b, Keys: Keys{secondKey}}, "b")); err != nil {
			t.Errorf("after a rotation: %v", err)
		}
	})
}

func TestForgeryIsRejected(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		r.Keys = Keys{firstKey}
		m := mustCreate(t, r, c, "a", defaultSizes)
		mustCreate(t, r, c, "b", defaultSizes)

		plain, _ := m.encode(maxManifestBytes)
		changed := bytes.Clone(b.data[manifestPath("a")])
		changed[60] ^= 1
		if _, err := r.Keys.openManifest("a", changed, maxManifestBytes); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a flipped bit: got %v, want ErrCorrupt", err)
		}

		changed = changed[:len(changed)-crc32.Size]
		changed = binary.BigEndian.AppendUint32(changed, crc32.Checksum(changed, castagnoli))
		for name, file := range map[string][]byte{"plain": plain, "swapped": b.data[manifestPath("b")], "changed": changed} {
			b.Put(t.Context(), manifestPath("a"), file)
			if _, err := r.Open(t.Context(), "a"); !errors.Is(err, ErrKey) {
				t.Errorf("%s manifest: got %v, want ErrKey", name, err)
			}
		}

		// The moved block has the right checksum, so only its authentication can fail.
		data := b.data[m.Objects[0].path()]
		for o, shift := range map[Object]int64{{Name: "other"}: 0, m.Objects[0]: 1} {
			b.Put(t.Context(), o.path(), slices.Concat(make([]byte, shift), data))
			block := m.Partitions[0].Snapshot[0]
			block.Offset += shift
			if _, err := r.readBlock(t.Context(), firstKey, o, block); !errors.Is(err, ErrCorrupt) {
				t.Errorf("a block moved to %s by %d: got %v, want ErrCorrupt", o.Name, shift, err)
			}
		}
	})
}

func TestScheduleMakesNoBackupWithoutItsKey(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		schedule := hourly(1)
		schedule.EncryptionKeyFile = filepath.Join(t.TempDir(), "key")

		_, err := s.makeAndPrune(t.Context(), job{BackupSchedule: schedule, name: "a"})
		if !errors.Is(err, os.ErrNotExist) || len(b.files) != 1 {
			t.Errorf("without the file: got %v and %v, want no backup", err, b.files)
		}

		os.WriteFile(schedule.EncryptionKeyFile, []byte(strings.Repeat("01", keyBytes)), 0o600)
		r.Keys = Keys{firstKey}
		for _, name := range []string{"a", "b"} {
			_, err := s.makeAndPrune(t.Context(), job{BackupSchedule: schedule, name: name})
			if err = errors.Join(err, check(t, r, name)); err != nil || len(b.files) != 3 {
				t.Errorf("got %v and %v, want only the encrypted backup %s", err, b.files, name)
			}
		}

		if err := s.makeOnly(t.Context(), "c"); !errors.Is(err, ErrKey) {
			t.Errorf("a schedule that has lost its key file: got %v, want ErrKey", err)
		}
	})
}

func TestHangingKeyFileFailsBackup(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, _ Repository, b *memoryBucket, c *fakeCluster) {
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		hanging := make(chan struct{}, 2)
		s.readKeys = func(path string) (Keys, error) {
			if path == "dead" {
				hanging <- struct{}{}
				<-t.Context().Done()
			}
			return Keys{firstKey}, nil
		}

		schedule := hourly(1)
		schedule.EncryptionKeyFile = "dead"
		for range 2 {
			_, err := s.makeAndPrune(t.Context(), job{BackupSchedule: schedule, name: "a"})
			if !errors.Is(err, context.DeadlineExceeded) || len(hanging) != 1 {
				t.Errorf("got %v and %d reads, want a timeout and one read", err, len(hanging))
			}
		}

		schedule.EncryptionKeyFile = "local"
		if _, err := s.makeAndPrune(t.Context(), job{BackupSchedule: schedule, name: "a"}); err != nil {
			t.Errorf("with another file: %v", err)
		}
	})
}

func TestKeyFile(t *testing.T) {
	t.Parallel()
	line := strings.Repeat("ab", keyBytes)
	path := filepath.Join(t.TempDir(), "key")
	for text, want := range map[string]int{
		line:                        1,
		line + "\r\n" + line + "\n": 2,
		"":                          0,
		line[2:]:                    0,
		line + "\npassword":         0,
		line + strings.Repeat("\n", maxKeyFileBytes): 0,
	} {
		os.WriteFile(path, []byte(text), 0o600)
		if keys, err := ReadKeys(path); len(keys) != want || (err != nil) != (want == 0) {
			t.Errorf("%.200q: got %d keys and %v, want %d", text, len(keys), err, want)
		}
	}
}

func TestEncodingOfKeyFileDoesNotChangeKey(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "key")
	for _, text := range []string{
		strings.Repeat("ab", keyBytes),
		"\ufeff" + strings.Repeat("ab", keyBytes) + "\r\n",
		"\xff\xfe" + strings.Repeat("a\x00b\x00", keyBytes) + "\r\x00\n\x00",
	} {
		os.WriteFile(path, []byte(text), 0o600)
		if keys, err := ReadKeys(path); err != nil || string(keys.current()) != strings.Repeat("\xab", keyBytes) {
			t.Errorf("%q: got the keys %x and %v", text, keys, err)
		}
	}
}

func FuzzEncryptedManifest(f *testing.F) {
	f.Add([]byte{})
	f.Add(gzipped(`{"id":"a"}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		parseKeys(string(body))
		file := append([]byte(encryptedMagic), body...)
		for _, file := range [][]byte{body, file, binary.BigEndian.AppendUint32(file, crc32.Checksum(file, castagnoli))} {
			if _, err := (Keys{firstKey}).openManifest("a", file, maxManifestBytes); err == nil {
				t.Errorf("%q is accepted", file)
			}
		}
	})
}
