package restore

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// slowBucket takes one progressInterval for each read.
type slowBucket struct{ backup.Bucket }

func (b slowBucket) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	<-time.After(progressInterval)
	return b.Bucket.Get(ctx, name, offset, size)
}

func TestReadingChangeFilesShowsProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := newModelStandby(t, 1).source
		base := &backup.Manifest{Partitions: make([]backup.Partition, 1)}
		base.Chain = source.last.Chain
		var files []backup.ChangeFile
		for range 3 {
			source.addFile(1)
			files = append(files, source.last)
		}

		stored, err := bucket.Open(source.dir)
		must(t, err)
		var seen [][2]int
		r := Restore{
			Repository:   backup.Repository{Bucket: slowBucket{stored}},
			Manifest:     base,
			FileProgress: func(done, total int) { seen = append(seen, [2]int{done, total}) },
		}
		defer r.Close()
		must(t, r.AddChanges(t.Context(), files, nil /* prefix */))

		// The files are fetched concurrently, so the other two follow the first one too soon for a report.
		if want := [][2]int{{1, 3}}; !slices.Equal(seen, want) {
			t.Errorf("got %v, want %v", seen, want)
		}
	})
}

// slowList is a node that takes one progressInterval to list its two keys.
type slowList struct{}

func (slowList) RoundTrip(*http.Request) (*http.Response, error) {
	<-time.After(progressInterval)
	const body = `{"items":[{"key":"a"},{"key":"b"}]}`
	return &http.Response{
		StatusCode:    http.StatusOK,
		Header:        http.Header{"Content-Type": {"application/json"}, "Holdfast-Node": {"n1"}},
		ContentLength: int64(len(body)),
		Body:          io.NopCloser(strings.NewReader(body)),
	}, nil
}

func TestCountingKeysShowsProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restorer, err := client.New(client.Config{Servers: []string{"localhost"}, Transport: slowList{}})
		must(t, err)
		defer restorer.Close()

		var seen []Progress
		f := fullRestore{Restore: &Restore{Progress: func(p Progress) { seen = append(seen, p) }}, restorer: restorer}
		must(t, f.checkNoExtraKeys(t.Context(), keyCounts{lasting: 2}))
		if want := []Progress{{Stage: stageCount, Items: 1}}; !slices.Equal(seen, want) {
			t.Errorf("got %v, want %v", seen, want)
		}
	})
}
