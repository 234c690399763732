package dataplane

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// Requests may not read some buckets of a partition's file for hours. The scrub must find damage
// there too, while clients write other keys of the file.
func TestReplicaWithDamagedIndexIsReplaced(t *testing.T) {
	t.Parallel()
	for _, bucket := range []string{"expiry", "keyed", "keyed-since"} {
		t.Run(bucket, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newConfiguredCluster(t, 3, 2, func(c *Config) {
					smallLimits(c)
					c.ScrubRate = 1 << 30
				})
				value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %d;", i), 50) }
				for i := range 100 {
					if status := c.tryPut(fmt.Sprintf("kept-%d?ttl=1h", i), fmt.Sprintf("id-%d", i), value(i)); status/100 != 2 {
						t.Fatalf("put kept-%d: got %d, want 2xx", i, status)
					}
				}
				var load sync.WaitGroup
				var end atomic.Bool
				load.Go(func() {
					for i := 0; !end.Load(); i++ {
						c.tryPut(fmt.Sprintf("hot-%d", i%16), "", value(i))
						time.Sleep(10 * time.Millisecond) //nolint:forbidigo // virtual time
					}
				})
				defer load.Wait()
				defer end.Store(true)
				waittest.Eventually(t, "the damage found by n2", func() bool {
					c.corruptItem("n2", bucket) // again, in case a flush has just moved the item
					<-time.After(time.Second)
					return c.isQuarantined("n2")
				})
				c.waitReplaced("n2")
				for i := range 100 {
					if status, body := c.do("n2", http.MethodGet, fmt.Sprintf("kept-%d", i), nil); status != http.StatusOK || body != string(value(i)) {
						t.Fatalf("get kept-%d: got %d and %d bytes, want 200 and %d", i, status, len(body), len(value(i)))
					}
				}
			})
		})
	}
}

// tryPut puts a value through n1, with an Idempotency-Key unless it is empty. It returns the
// status, or zero if there was no response.
func (c *testCluster) tryPut(key, idempotencyKey string, body []byte) int {
	n := c.node("n1")
	if n == nil {
		return 0
	}
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodPut, "http://"+n.HTTPAddr()+"/v1/kv/"+key, bytes.NewReader(body))
	if err != nil {
		return 0
	}
	if idempotencyKey != "" {
		request.Header.Set("Idempotency-Key", idempotencyKey)
	}
	response, err := c.client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close() //nolint:errcheck // not read
	return response.StatusCode
}

// corruptItem changes a byte of one item of a bucket in a partition file of a running node.
func (c *testCluster) corruptItem(id partition.NodeID, bucket string) {
	c.t.Helper()
	waittest.Eventually(c.t, "an item in bucket "+bucket, func() bool {
		files, err := filepath.Glob(filepath.Join(c.dirs[id], "partitions", "*.db"))
		if err != nil {
			c.t.Fatal(err)
		}
		for _, path := range files {
			content, err := os.ReadFile(path)
			if err != nil {
				c.t.Fatal(err)
			}
			item := itemOf(c.t, content, bucket)
			at := bytes.LastIndex(content, item)
			if len(item) == 0 || at < 0 {
				continue
			}
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				c.t.Fatal(err)
			}
			defer f.Close()
			for ; at >= 0; at = bytes.LastIndex(content[:at], item) { // one of them is in use
				if _, err := f.WriteAt([]byte{0xa5}, int64(at+7)); err != nil {
					c.t.Fatal(err)
				}
			}
			return true
		}
		return false
	})
}

// itemOf returns the bytes of one item, key and value, of a bucket. content is a copy of a
// partition file. The result is nil if the bucket is empty, or if the file changed while it was
// copied.
func itemOf(t *testing.T, content []byte, bucket string) (item []byte) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "copy.db")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil
	}
	defer db.Close() //nolint:errcheck // a copy
	defer func() { _ = recover() }()
	_ = db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket([]byte(bucket)); b != nil {
			k, v := b.Cursor().Last() // flushes read the first
			item = append(append(item, k...), v...)
		}
		return nil
	})
	return item
}
