package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// errDisk means that the data directory failed. The replica stores nothing more until the server has
// been restarted, because its log may end with a part of a write.
var errDisk = errors.New("the disk failed")

// minCompactedWrites is the lowest number of writes in a log that is compacted.
const minCompactedWrites = 1000

// diskLog has the writes of a replica in a file. Each line is a snapshot. The first one has all values,
// and each of the others has one write. A nil diskLog stores nothing.
type diskLog struct {
	path   string
	file   *os.File
	writes int // in the file
	failed bool
	fail   func(error) // ends the server
}

// openLog returns the log with its content. A missing file is an empty log.
func openLog(path string, fail func(error)) (*diskLog, snapshot, error) {
	l, content := &diskLog{path: path, fail: fail}, snapshot{Values: map[binaryText]value{}}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		err := l.replace(content)
		return l, content, err
	} else if err != nil {
		return nil, content, err
	}
	defer f.Close()
	for decoder := json.NewDecoder(f); ; {
		var line snapshot
		err := decoder.Decode(&line)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // the server ended during its last write
			err := l.replace(content)
			return l, content, err
		} else if err != nil {
			return nil, content, fmt.Errorf("%s is corrupt: %w; remove the whole data directory, and the server copies its partitions again", path, err)
		}
		content.Sequence = max(content.Sequence, line.Sequence)
		for key, v := range line.Values {
			if content.Values[key].Sequence < v.Sequence {
				content.Values[key] = v
			}
		}
	}
}

// add stores a write on the disk. content is that of the replica without the write.
func (l *diskLog) add(w write, content snapshot) error {
	if l == nil {
		return nil
	}
	if l.failed {
		return errDisk
	}
	if l.writes > max(minCompactedWrites, 2*len(content.Values)) {
		if err := l.replace(content); err != nil {
			return err
		}
	}
	l.writes++
	err := json.NewEncoder(l.file).Encode(snapshot{Values: map[binaryText]value{w.Key: w.value}})
	return l.check(errors.Join(err, l.file.Sync()))
}

// replace replaces the content of the log.
func (l *diskLog) replace(s snapshot) error {
	if l == nil {
		return nil
	}
	if l.failed {
		return errDisk
	}
	if l.file != nil {
		_ = l.file.Close()
	}
	err := replaceFile(l.path, func(w io.Writer) error { return json.NewEncoder(w).Encode(s) })
	if err == nil {
		l.file, err = os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND, 0)
	}
	l.writes = 0
	return l.check(err)
}

func (l *diskLog) check(err error) error {
	if err == nil {
		return nil
	}
	l.failed = true
	err = fmt.Errorf("%w: %w", errDisk, err)
	l.fail(err)
	return err
}
