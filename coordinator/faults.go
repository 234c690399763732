package coordinator

import (
	"fmt"
	"runtime/debug"
)

// guardFile runs a function that uses bbolt's file. bbolt panics if a page is damaged. If the disk cannot
// read a page, or the file was truncated, the access to its memory faults, which would end the process.
// guardFile returns both as errors.
func guardFile(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s is damaged, or the disk cannot read it: %v", raftFile, p)
		}
	}()
	return do()
}
