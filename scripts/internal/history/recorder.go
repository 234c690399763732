package history

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
)

// Recorder records operations in memory and in a file. Its methods may be called from any
// goroutine.
type Recorder struct {
	mu         sync.Mutex
	operations []Operation
	file       *os.File
	out        *bufio.Writer
	fileErr    error // the first error of the file
}

// NewRecorder creates the file, which has one operation in JSON on each line.
func NewRecorder(path string) (*Recorder, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	return &Recorder{file: f, out: bufio.NewWriter(f)}, nil
}

// Add records an operation that has ended. Close returns errors of the file.
func (r *Recorder) Add(o Operation) {
	line, err := json.Marshal(o)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.operations = append(r.operations, o)
	if err == nil {
		_, err = r.out.Write(append(line, '\n'))
	}
	if err != nil && r.fileErr == nil {
		r.fileErr = err
	}
}

// Keys returns the keys of all recorded operations, sorted.
func (r *Recorder) Keys() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var keys []string
	for i := range r.operations {
		keys = append(keys, r.operations[i].Keys()...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Operations returns a copy of the recorded operations.
func (r *Recorder) Operations() []Operation { return r.OperationsFrom(0) }

// OperationsFrom is like Operations, but leaves out the first ones.
func (r *Recorder) OperationsFrom(index int) []Operation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.operations[index:])
}

// Close closes the file.
func (r *Recorder) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := errors.Join(r.fileErr, r.out.Flush(), r.file.Close()); err != nil {
		return fmt.Errorf("write the history: %w", err)
	}
	return nil
}

// Read reads the operations from a file that a Recorder has written.
func Read(path string) ([]Operation, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var out []Operation
	for d := json.NewDecoder(f); d.More(); {
		var o Operation
		if err := d.Decode(&o); err != nil {
			return nil, fmt.Errorf("%s, operation %d: %w", path, len(out)+1, err)
		}
		out = append(out, o)
	}
	return out, nil
}
