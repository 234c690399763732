package wal

import (
	"slices"
	"testing"
)

// No bytes before or after a valid batch can hide it.
func FuzzValidBatches(f *testing.F) {
	const salt = 7
	batch := append(make([]byte, HeaderSize), "payload"...)
	putBatchHeader(batch, salt, 3)
	f.Add(segmentHeader(salt, 100), endMark(salt, 4))
	f.Add(batch[:HeaderSize+1], batch[:HeaderSize+1])
	f.Fuzz(func(t *testing.T, before, after []byte) {
		isFound := false
		for at := range validBatches(slices.Concat(before, batch, after), salt) {
			isFound = isFound || at == len(before)+HeaderSize
		}
		if !isFound {
			t.Fatal("the batch is not found")
		}
	})
}
