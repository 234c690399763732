package partitionfile

import (
	"testing"
	"testing/synctest"
	"time"
)

// The second step of a flush waits for a reader from before the first one, but not forever.
func TestStepsWaitForReaders(t *testing.T) {
	t.Parallel()
	for _, readFor := range []time.Duration{maxReaderWait / 2, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestFile(t)
			var reader Iterator
			if err := reader.Begin(f.File, ForList); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(readFor, reader.Close)

			began := time.Now()
			entries := puts(1, 20, 10)
			_, err := f.Write(&Flush{Meta: Meta{Applied: entries[19].Position}, Entries: entries}, 1)
			if got, want := time.Since(began), min(readFor, maxReaderWait); err != nil || got != want {
				t.Errorf("the flush takes %v of virtual time, %v; want %v", got, err, want)
			}
			<-time.After(readFor)
		})
	}
}
