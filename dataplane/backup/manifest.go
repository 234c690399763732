package backup

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"regexp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxManifestBytes limits the JSON of a manifest, to 96 blocks for each of 16,384 partitions. A later cluster
	// version may raise the limit: see checkClusterVersionAtStart.
	maxManifestBytes = 128 << 20
	// elementBytes is the JSON size of a typical block. Dividing a manifest's size limit by it gives the limit on the
	// number of list elements.
	elementBytes = 64
)

var (
	errManifestSize   = errors.New("it is too large")
	errManifestMemory = errors.New("the manifest is too large for this node; " +
		"raise its memory limit or --memtable-size, or use holdfast backup create instead of a schedule")
)

// Summary is the part of a manifest that a list shows.
type Summary struct {
	partition.ClusterVersionMark           // a binary must know this cluster version to read the backup
	Name                         string    `json:"name"`
	ID                           string    `json:"id"` // ID differs between two backups of the same name
	ClusterID                    string    `json:"cluster_id"`
	Time                         time.Time `json:"time"`      // the backup contains the keys as of this time
	IsScheduled                  bool      `json:"scheduled"` // a node has made the backup, and will delete it
	Bytes                        int64     `json:"bytes"`     // the size of all blocks
	NewBytes                     int64     `json:"new_bytes"` // the size of the blocks that no earlier backup had
	// Missing lists the partitions that a partial backup lacks, sorted.
	Missing  []partition.ID `json:"missing_partitions,omitempty"`
	IsPinned bool           `json:"pinned,omitempty"` // a separate file protects the backup from deletion

	// The remaining fields are set for the base backups of a continuous backup, from cluster version 4 on.
	Chain    string `json:"chain,omitempty"`    // the chain whose change files continue the backup
	Position uint64 `json:"position,omitempty"` // see Cursor
	IsEarly  bool   `json:"early,omitempty"`    // the chain needed a base before the schedule's next one
}

// Cursor returns the backup's point in its chain.
func (s Summary) Cursor() Cursor { return Cursor{Chain: s.Chain, Time: s.Time, Position: s.Position} }

// outline is the part of a manifest whose format and meaning no cluster version changes. It lets a cluster that was
// rolled back to an older release list the later backups, and keep their objects when it deletes other backups.
type outline struct {
	Summary
	Objects []Object `json:"objects"`
}

// Manifest describes a complete backup.
type Manifest struct {
	Summary
	RBACPolicy access.Policy `json:"rbac_policy"`
	Objects    []Object      `json:"objects"`
	Partitions []Partition   `json:"partitions"`
	Settings   Settings      `json:"settings"`
	// Decisions are the commit records of transactions across partitions. They resolve the locks of all partitions,
	// even if the partition that decided a transaction is damaged in the backup.
	Decisions entry.Decisions `json:"commit_records,omitempty"`
	// IsTimeConfirmed means that a majority of all servers had confirmed Time, so that a restore may drop the keys that
	// have expired since. It is set from ConfirmedTimeVersion on.
	IsTimeConfirmed bool `json:"time_confirmed,omitzero"`

	key key // the key of the manifest and of all its blocks
}

// Points returns the state of each partition at the time of the backup.
func (m *Manifest) Points() []capture.Point {
	points := make([]capture.Point, len(m.Partitions))
	for id := range m.Partitions {
		points[id] = m.Partitions[id].point()
	}
	return points
}

// Settings are those settings of a cluster that decide which failures its data survives.
type Settings struct {
	ReplicationFactor int `json:"replication_factor"`
	MinInSync         int `json:"min_in_sync"`
}

// Object is a file with blocks of any partitions. Several backups may name it.
type Object struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

func (o Object) path() string { return objectsDir + o.Name + objectSuffix }

// Partition describes a partition's state at the time of the backup, and the blocks that contain it: a snapshot, and
// the log entries that follow the snapshot.
type Partition struct {
	Lineage  uint32           `json:"lineage"`
	Sequence uint64           `json:"sequence"`
	Epoch    partition.Epoch  `json:"epoch"`
	Hash     uint64           `json:"hash,string"`
	Now      entry.LoggedTime `json:"logged_time"`
	Snapshot []Block          `json:"snapshot,omitempty"`
	Entries  []Block          `json:"entries,omitempty"`
}

func (p *Partition) point() capture.Point {
	return capture.Point{
		Lineage:  p.Lineage,
		Position: entry.Position{Sequence: p.Sequence, Epoch: p.Epoch},
		Hash:     p.Hash,
		Now:      p.Now,
	}
}

func (p *Partition) blocks() []Block { return slices.Concat(p.Snapshot, p.Entries) }

// Block is a part of an object that contains data of one partition. The data is compressed, and then encrypted if the
// backup has a key.
type Block struct {
	Object   int    `json:"object"` // an index of Manifest.Objects
	Offset   int64  `json:"offset"`
	Size     int64  `json:"size"`
	Checksum uint32 `json:"crc32c"`
}

const nameLayout = "2006-01-02T150405Z"

// NameOf returns the name of a backup that is made, or planned, at a time.
func NameOf(t time.Time) string { return t.UTC().Format(nameLayout) }

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$`)

// CheckName returns an error unless a backup may have the name.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("name %q: want at most 100 letters, digits, '.', '_' and '-', "+
			"with a letter or a digit first", name)
	}
	return nil
}

// checkSize limits both the size of a manifest's JSON and the number of its list elements, because two bytes of JSON
// can decode into a whole struct.
func checkSize(text []byte, limit int) error {
	maxElements := limit / elementBytes
	if len(text) > limit || countListElements(text) > maxElements {
		return fmt.Errorf("%w: more than %d bytes of JSON, or more than %d list elements",
			errManifestSize, limit, maxElements)
	}
	return nil
}

// countListElements estimates the number of list elements in JSON without decoding it.
func countListElements(text []byte) int {
	elements := 0
	isInString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			isInString = !isInString
		case c == '\\':
			i++ // skip the escaped character
		case isInString: // punctuation has no meaning here
		case c == '[', c == '{', c == ',':
			elements++
		case c == ':': // the last item counted was an object's field, not a list element
			elements--
		}
	}
	return elements
}

func manifestSizeError(cause error) error {
	return fmt.Errorf("write the manifest: %w; raise --rate, so that clients write less during the backup", cause)
}

// encode returns the manifest as compressed JSON. It fails if decodeManifest would find the result too large.
func (m *Manifest) encode(limit int) ([]byte, error) {
	text, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	if err := checkSize(text, limit); err != nil {
		return nil, manifestSizeError(err)
	}

	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err = w.Write(text)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// decodeWithin is like decodeManifest, for a reader that may have less memory than the format allows. A manifest that
// exceeds only the reader's limit is not reported as damaged.
func decodeWithin(data []byte, limit int) (*Manifest, error) {
	m, err := decodeManifest(data, limit)
	if errors.Is(err, errManifestSize) && limit < maxManifestBytes {
		return nil, errManifestMemory
	}
	return m, err
}

// decodeManifest decodes and validates the output of encode. If this binary does not know the manifest's cluster
// version, only the fields of outline are set, so the caller must check the version before it uses the others.
func decodeManifest(data []byte, limit int) (*Manifest, error) {
	corrupt := func(cause error) error { return fmt.Errorf("%w: its manifest: %w", ErrCorrupt, cause) }

	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, corrupt(err)
	}
	text, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return nil, corrupt(err)
	}
	if err := checkSize(text, limit); err != nil {
		if versionErr := checkClusterVersionAtStart(text); isUnknownVersion(versionErr) {
			return nil, versionErr
		}
		return nil, corrupt(err)
	}

	// An unknown cluster version takes precedence over a decoding error, which it may have caused.
	var o outline
	err = json.Unmarshal(text, &o)
	if versionErr := o.Check(); isUnknownVersion(versionErr) {
		if err != nil || o.ID == "" {
			return nil, versionErr
		}
		return &Manifest{Summary: o.Summary, Objects: o.Objects}, nil
	}
	if err != nil {
		return nil, corrupt(err)
	}

	m := new(Manifest)
	if err := json.Unmarshal(text, m); err != nil {
		return nil, corrupt(err)
	}
	if err := m.Check(); err != nil {
		return nil, corrupt(err)
	}
	if err := m.validate(); err != nil {
		return nil, corrupt(err)
	}
	return m, nil
}

func isUnknownVersion(err error) bool { return errors.As(err, new(*partition.ClusterVersionError)) }

// checkClusterVersionAtStart returns a *partition.ClusterVersionError if the text begins like a manifest of a later
// cluster version. Such a manifest is not damaged, however long it is.
func checkClusterVersionAtStart(text []byte) error {
	// Every manifest begins with its cluster version and release, followed by its name. Decode just that part.
	const maxStartBytes = 1 << 10
	start, _, _ := bytes.Cut(text[:min(len(text), maxStartBytes)], []byte(`,"name":`))
	var mark partition.ClusterVersionMark
	_ = json.Unmarshal(slices.Concat(start, []byte("}")), &mark) // if the text begins differently, mark stays empty
	return mark.Check()
}

var validObjectName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// validate checks a decoded manifest, so that its names are safe to use in paths and its indexes are in range.
func (m *Manifest) validate() error {
	n := len(m.Partitions)
	isPowerOfTwo := bits.OnesCount(uint(n)) == 1
	if !isPowerOfTwo || n > partition.Slots || m.ID == "" {
		return fmt.Errorf("it has the ID %q and %d partitions, want an ID and a power of two up to %d",
			m.ID, n, partition.Slots)
	}

	if m.Chain != "" && !chainPattern.MatchString(m.Chain) {
		return fmt.Errorf("it names the chain %q", m.Chain)
	}

	for i, id := range m.Missing {
		isInOrder := i == 0 || id > m.Missing[i-1]
		if !isInOrder || int(id) >= len(m.Partitions) || len(m.Partitions[id].blocks()) > 0 {
			return fmt.Errorf("it names %v as missing, want sorted partitions without blocks", id)
		}
	}

	for _, o := range m.Objects {
		if !validObjectName.MatchString(o.Name) {
			return fmt.Errorf("it names the object %q", o.Name)
		}
	}
	for id := range m.Partitions {
		for _, b := range m.Partitions[id].blocks() {
			if !m.containsBlock(b) {
				return fmt.Errorf("a block of %v is outside the objects: %+v", partition.ID(id), b)
			}
		}
	}
	return nil
}

// containsBlock reports whether a block has a valid size and lies within one of the manifest's objects.
func (m *Manifest) containsBlock(b Block) bool {
	if b.Object < 0 || b.Object >= len(m.Objects) {
		return false
	}
	hasValidSize := b.Size > 0 && b.Size <= maxBlockBytes
	return hasValidSize && b.Offset >= 0 && b.Offset <= m.Objects[b.Object].Size-b.Size
}

// CheckWhole returns an error that names the missing partitions, if the backup is partial.
func (m *Manifest) CheckWhole() error {
	if len(m.Missing) == 0 {
		return nil
	}
	return fmt.Errorf("%s is partial: it lacks all keys of %d of %d partitions: %d",
		m.Name, len(m.Missing), len(m.Partitions), m.Missing)
}

// usedBytes returns how much of each object the backup needs.
func (m *Manifest) usedBytes() []int64 {
	used := make([]int64, len(m.Objects))
	for id := range m.Partitions {
		for _, b := range m.Partitions[id].blocks() {
			used[b.Object] += b.Size
		}
	}
	return used
}

// dropUnusedObjects removes the objects without a block from the list, and counts the bytes. The objects from
// the index firstNew on belong to no earlier backup.
func (m *Manifest) dropUnusedObjects(firstNew int) {
	var kept []Object
	newIndex := make([]int, len(m.Objects)) // by an object's old index
	for i, used := range m.usedBytes() {
		newIndex[i] = len(kept)
		if used > 0 {
			kept = append(kept, m.Objects[i])
		}
		m.Bytes += used
		if i >= firstNew {
			m.NewBytes += used
		}
	}
	m.Objects = kept

	for _, p := range m.Partitions {
		for _, blocks := range [][]Block{p.Snapshot, p.Entries} {
			for i := range blocks {
				blocks[i].Object = newIndex[blocks[i].Object]
			}
		}
	}
}
