package backup

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestManifestIsLimited(t *testing.T) {
	t.Parallel()
	const partitions = 16
	const limit = maxManifestBytes / 65536 * partitions
	p := Partition{Lineage: math.MaxUint32, Sequence: math.MaxUint64, Epoch: math.MaxInt32, Hash: math.MaxUint64, Now: math.MaxInt64}
	p.Snapshot = slices.Repeat([]Block{{Offset: 60 << 20, Size: 4 << 20, Checksum: math.MaxUint32}}, 24)
	m := Manifest{
		Summary:    Summary{ClusterVersionMark: partition.FirstClusterVersion.Mark(), ID: "a"},
		Objects:    []Object{{Name: "a", Size: 64 << 20}},
		Partitions: slices.Repeat([]Partition{p}, partitions),
	}

	data, err := m.encode(limit)
	if _, errDecode := decodeManifest(data, limit); err != nil || errDecode != nil {
		t.Errorf("24 blocks in each partition: %v, %v", err, errDecode)
	}

	many := strings.Repeat("{},", limit/elementBytes) + "{}"
	for name, fields := range map[string]string{
		"long text":       strings.Repeat(" ", limit) + `"id":"a"`,
		"long list":       `"rbac_policy":{"users":[` + many + `]}`,
		"repeated field":  `"partitions":[` + many + `]`,
		"colons in texts": `"name":"\"` + strings.Repeat(":", limit/2) + `\\","rbac_policy":{"users":[` + many + `]}`,
	} {
		_, err := decodeManifest(gzipped(`{`+fields+`,"id":"a","partitions":[{}]}`), limit)
		if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "more than") {
			t.Errorf("%s: got %v, want an error that names the limit", name, err)
		}
	}

	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		s := smallSizes
		s.manifest = 1000
		_, err := r.create(t.Context(), c, Options{Name: "a"}, s)
		if err == nil || !strings.Contains(err.Error(), "raise --rate") {
			t.Errorf("a backup that no binary could read: got %v, want the advice to raise --rate", err)
		}
		if len(b.files) > 0 {
			t.Errorf("the failed backup has left %v, want no file", b.files)
		}
	})
}

// A later cluster version may raise the limit. This binary must not call such a backup damaged, and advise its deletion.
func TestLongManifestOfLaterClusterVersionNamesRelease(t *testing.T) {
	t.Parallel()
	m := Manifest{Summary: Summary{ID: "a"}, Partitions: make([]Partition, 64)}
	m.ClusterVersion = 200
	m.Release = "9.1.0"
	data, err := m.encode(maxManifestBytes)
	if err != nil {
		t.Fatal(err)
	}

	_, err = decodeManifest(data, 1000)
	if err == nil || errors.Is(err, ErrCorrupt) {
		t.Fatalf("got %v, want an error other than ErrCorrupt", err)
	}
	if !strings.Contains(err.Error(), "9.1.0") {
		t.Errorf("got %v, want an error that names version 9.1.0", err)
	}
}

func FuzzManifest(f *testing.F) {
	f.Add(`{"id":"a","objects":[{"name":"o","size":9}],"partitions":[{"hash":"1","snapshot":[{"offset":1,"size":8}]}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if m, err := decodeManifest(gzipped(text), maxManifestBytes); err == nil {
			m.dropUnusedObjects(0)
		}
	})
}

func TestNodeLimitsManifestsToItsMemory(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		if _, err := r.create(t.Context(), c, Options{Name: "a"}, smallSizes); err != nil {
			t.Fatal(err)
		}
		files := len(b.files)

		for _, limit := range []int{100, 1000} {
			r.manifestMemory = limit
			if _, err := r.Open(t.Context(), "a"); !errors.Is(err, errManifestMemory) || errors.Is(err, ErrCorrupt) {
				t.Errorf("read within %d bytes: got %v, want %v", limit, err, errManifestMemory)
			}
			if _, err := r.Create(t.Context(), c, Options{Name: "b"}); !errors.Is(err, errManifestMemory) {
				t.Errorf("write within %d bytes: got %v, want %v", limit, err, errManifestMemory)
			}
			if _, err := (&sweep{Repository: r}).run(t.Context()); !errors.Is(err, errManifestMemory) || len(b.files) != files {
				t.Errorf("sweep: got %v and %d files, want an error and %d files", err, len(b.files), files)
			}
		}
	})
}

// Release 0.4.0 ties base backups to their change files with these fields. Never change them.
func TestChainFieldsAreFixed(t *testing.T) {
	t.Parallel()
	var m Manifest
	noError(t, json.Unmarshal([]byte(`{"chain":"shop-0000000001","position":5,"early":true}`), &m))
	if want := ChainName("shop", 1); m.Chain != want {
		t.Errorf("the manifest has the chain %q, want %q", m.Chain, want)
	}
	if m.Position != 5 {
		t.Errorf("the manifest has position %d, want 5", m.Position)
	}
	if !m.IsEarly {
		t.Error("the manifest has IsEarly false, want true")
	}

	var c claim
	noError(t, json.Unmarshal([]byte(`{"chain":"shop-0000000001"}`), &c))
	if c.Chain != m.Chain {
		t.Errorf("got the claim %+v", c)
	}
}
