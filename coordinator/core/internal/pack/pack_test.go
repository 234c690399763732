package pack

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

const version = partition.FirstClusterVersion

// sample has a field of every shape.
type sample struct {
	Flag   bool
	Number int32 `json:"-"`
	Store  partition.StoreID
	Text   string
	Bytes  []byte
	Array  [2]byte
	List   []partition.Replica
	Map    map[string]string
	Option *int
	Local  int `codec:"-"`
}

var fullSample = sample{
	Flag: true, Number: -200, Store: 1 << 63, Text: "é", Bytes: []byte{0xff}, Array: [2]byte{1, 2},
	List: []partition.Replica{{Node: "n", Store: 300}}, Map: map[string]string{"b": "", "a": "x"}, Option: new(0),
}

func encode(v any) []byte { return Append(Begin(version), v) }

func decode[T any](b []byte) (T, error) {
	var v T
	d := NewDecoder(b)
	d.Read(&v)
	err := d.Finish()
	return v, err
}

func unhex(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Another version of the library, or other settings, must not change the bytes.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	want := unhex(t, "02 99 c3 d1ff38 cf8000000000000000 a2c3a9 a1ff a20102 9192a16ecd012c 82a161a178a162a0 00")
	if got := encode(fullSample); !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
	got, err := decode[sample](want)
	clear(want) // the value must keep nothing of its encoding
	if err != nil || !reflect.DeepEqual(got, fullSample) {
		t.Errorf("got %+v, %v, want %+v", got, err, fullSample)
	}
}

func TestLongListsAndStrings(t *testing.T) {
	t.Parallel()
	for _, n := range []int{15, 16, 31, 32, 255, 256, 1<<16 - 1, 1 << 16} {
		want := sample{Text: strings.Repeat("x", n), Bytes: make([]byte, n), List: make([]partition.Replica, n), Map: map[string]string{}}
		for i := range n {
			want.Map[fmt.Sprint(i)] = ""
		}
		if got, err := decode[sample](encode(want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d elements: got another value, error %v", n, err)
		}
	}
}

func TestEqualValuesHaveEqualEncodings(t *testing.T) {
	t.Parallel()
	type lists struct {
		Sample *sample
		Lists  [][]uint64
	}

	empty := lists{&sample{Bytes: []byte{}, List: []partition.Replica{}, Map: map[string]string{}}, [][]uint64{{}}}
	if got, want := encode(empty), encode(lists{&sample{}, [][]uint64{nil}}); !bytes.Equal(got, want) {
		t.Errorf("empty lists: got %x, want %x as for nil", got, want)
	}

	rising := map[string]string{}
	falling := map[string]string{}
	for i := range 100 {
		rising[fmt.Sprint(i)] = "x"
		falling[fmt.Sprint(99-i)] = "x"
	}
	if got, want := encode(sample{Map: rising}), encode(sample{Map: falling}); !bytes.Equal(got, want) {
		t.Errorf("equal maps: got %x and %x", got, want)
	}

	if got, want := encode(sample{Text: "a\xff"}), encode(sample{Text: "a\uFFFD"}); !bytes.Equal(got, want) {
		t.Errorf("invalid UTF-8: got %x, want %x as for its replacement", got, want)
	}
}

func TestNewFieldsAtTheEnd(t *testing.T) {
	t.Parallel()
	type oldItem struct{ ID int }
	type newItem struct {
		ID    int
		Added sample
	}
	type oldList struct {
		Items []oldItem
		Name  string
	}
	type newList struct {
		Items []newItem
		Name  string
		Added []string
	}

	older := oldList{Items: []oldItem{{1}, {2}}, Name: "x"}
	newer := newList{Items: []newItem{{1, fullSample}, {2, sample{}}}, Name: "x", Added: []string{"y"}}
	if got, err := decode[oldList](encode(newer)); err != nil || !reflect.DeepEqual(got, older) {
		t.Errorf("the older binary: got %+v, %v, want %+v", got, err, older)
	}

	want := newList{Items: []newItem{{ID: 1}, {ID: 2}}, Name: "x"}
	if got, err := decode[newList](encode(older)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the newer binary: got %+v, %v, want %+v", got, err, want)
	}
}

func TestMalformedEncodingIsRejected(t *testing.T) {
	t.Parallel()
	const known = "9a c2 00 00 a0 c0 a20000 c0 c0 c0" // all fields, and the header for one more
	for _, test := range []struct {
		name, encoding string
		want           error // nil for any error
	}{
		{"a list of 2^32-1 elements", "97 c2 00 00 a0 c0 a20000 ddffffffff 90", errTruncated},
		{"a map of 2^32-1 entries", "98 c2 00 00 a0 c0 a20000 c0 dfffffffff a0a0", errTruncated},
		{"a string of 4 GiB", "94 c2 00 00 dbffffffff 00", errTruncated},
		{"an unknown field of 4 GiB", known + "dbffffffff", errTruncated},
		{"half a length", "94 c2 00 00 dbff", errTruncated},
		{"a deep unknown field", known + strings.Repeat("91", maxDepth) + "00", errTooDeep},
		{"a struct as a map", "81 a4466c6167 c3", errWrongType},
		{"nil for a struct", "c0", errWrongType},
		{"a string as a list", "94 c2 00 00 9141", errWrongType},
		{"a short array", "96 c2 00 00 a0 c0 a100", errWrongType},
		{"a long array", "96 c2 00 00 a0 c0 a3000000", errWrongType},
		{"an extension", known + "d40100", errWrongType},
		{"an empty list", "97 c2 00 00 a0 c0 a20000 90", errEmptyNotNil},
		{"invalid UTF-8", "94 c2 00 00 a1ff", errInvalidText},
		{"invalid UTF-8 in a key", "98 c2 00 00 a0 c0 a20000 c0 81a1ffa0", errInvalidText},
		{"2^31 in an int32", "92 c2 ce80000000", nil},
		{"a negative unsigned number", "93 c2 00 ff", nil},
		{"a byte after the value", "90 00", nil},
	} {
		_, err := decode[sample](unhex(t, "02"+test.encoding))
		if err == nil || (test.want != nil && !errors.Is(err, test.want)) {
			t.Errorf("%s: got %v, want the error %v", test.name, err, test.want)
		}
	}
}

// The test is not parallel, because it measures the allocations of the process.
func TestManyEmptyElementsAreRejected(t *testing.T) {
	const longList = "dd00100000" // 2^20 elements
	for name, test := range map[string]struct {
		into   any
		prefix string
	}{
		"partitions of a map":  {&partition.Map{}, "97 00 00 a0 a0 90 c0"},
		"nodes of a delta":     {&partition.Delta{}, "96 00 00 00 00 c0"},
		"tokens of a policy":   {&access.Policy{}, "93 00 c0"},
		"partitions in a list": {&struct{ Maps []partition.Map }{}, "91 91 97 00 00 a0 a0 90 c0"},
	} {
		b := slices.Concat(unhex(t, "02"+test.prefix+longList), bytes.Repeat([]byte{0x90}, 1<<20))

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		d := NewDecoder(b)
		d.Read(test.into)
		runtime.ReadMemStats(&after)

		if err := d.Finish(); !errors.Is(err, errTooMuchMemory) {
			t.Errorf("%s: got %v, want %v", name, err, errTooMuchMemory)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > 1<<20 {
			t.Errorf("%s: %d bytes were allocated, want almost none", name, got)
		}
	}
}

// The smallest elements that the encoder writes are below the limit.
func TestManySmallElementsAreAccepted(t *testing.T) {
	t.Parallel()
	const n = partition.MaxPartitions
	tiny := map[string]string{"": ""}
	for name, v := range map[string]any{
		"lost replicas":   make([]partition.StoredReplica, n),
		"partitions":      make([]partition.Configuration, n),
		"empty lists":     make([][]uint64, n),
		"nodes with maps": slices.Repeat([]partition.Node{{Services: tiny, Metadata: tiny}}, n),
	} {
		d := NewDecoder(encode(v))
		d.Read(reflect.New(reflect.TypeOf(v)).Interface())
		if d.Finish() != nil {
			t.Errorf("%s: %v", name, d.Finish())
		}
	}
}

func TestInvalidValuesAreRejectedAnywhere(t *testing.T) {
	t.Parallel()
	for _, v := range []any{
		partition.Delta{Nodes: []partition.Node{{}, {Membership: partition.Replaced + 1}}},
		partition.Delta{Cluster: &partition.Cluster{Settings: partition.Settings{KeyHash: 1}}},
		partition.Delta{Rebalance: &partition.RebalanceSettings{Throttle: -1}},
		partition.Map{Settings: partition.Settings{ReplicationFactor: -1}},
		struct{ Policy *access.Policy }{&access.Policy{Users: []access.User{{Name: "ci", Role: "unknown"}}}},
		access.SetRole{Role: access.Role{Capability: access.Backup + 1}},
		access.SetRole{Role: access.Role{Grants: []access.Grant{{Verbs: access.AllVerbs + 1}}}},
	} {
		d := NewDecoder(encode(v))
		d.Read(reflect.New(reflect.TypeOf(v)).Interface())
		if d.Finish() == nil {
			t.Errorf("%+v: got no error", v)
		}
	}
}

func TestTypeThatWouldLoseDataPanics(t *testing.T) {
	t.Parallel()
	for name, v := range map[string]any{
		"an unexported field": struct{ List []struct{ hidden int } }{List: []struct{ hidden int }{{hidden: 1}}},
		"an embedded struct":  struct{ partition.Stamp }{},
		"an interface":        struct{ Change access.Change }{},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			defer func() {
				if recover() == nil {
					t.Error("got no panic")
				}
			}()
			encode(v)
		})
	}
}

// Without sharing, each occurrence of a node ID in a decoded map has a string of its own.
func TestDecodedNodeIDsAreShared(t *testing.T) {
	t.Parallel()
	on := []partition.Replica{{Node: "node-1", Store: 1}}
	b := Append(Begin(version), partition.Map{Partitions: []partition.Configuration{
		{Primary: "node-1", Replicas: on}, {Learners: on, Eligible: on, Unavailable: on},
	}})

	var m partition.Map
	d := NewDecoder(b)
	d.Read(&m)
	if d.Finish() != nil {
		t.Fatal(d.Finish())
	}

	first, second := m.Partitions[0], m.Partitions[1]
	for i, r := range slices.Concat(first.Replicas, second.Learners, second.Eligible, second.Unavailable) {
		if r.Node != "node-1" || unsafe.StringData(string(r.Node)) != unsafe.StringData(string(first.Primary)) {
			t.Errorf("list %d: got %q with bytes of its own, want those of the first occurrence", i, r.Node)
		}
	}
}

func init() { partition.EnableTrialClusterVersion() }

func TestEncodingHasFieldsOfItsClusterVersion(t *testing.T) {
	t.Parallel()
	type older struct{ A, B, C, D, E, F, G, H, I, J, K, L, M, N, O int }
	type newer struct { // 16 fields need another header than 15
		A, B, C, D, E, F, G, H, I, J, K, L, M, N, O int
		Added                                       []string `cluster_version:"trial"`
	}
	value := struct{ List []newer }{[]newer{{O: 1, Added: []string{"\xff"}}, {A: 2, Added: []string{}}}}

	if got, want := encode(value), encode(struct{ List []older }{[]older{{O: 1}, {A: 2}}}); !bytes.Equal(got, want) {
		t.Errorf("at the first cluster version: got %x, want %x", got, want)
	}

	got, err := decode[struct{ List []newer }](Append(Begin(partition.TrialClusterVersion), value))
	if err != nil {
		t.Fatalf("at the trial cluster version: %v", err)
	}
	if len(got.List) != 2 || len(got.List[0].Added) != 1 {
		t.Errorf("at the trial cluster version: got %+v, want two elements, the first with the added field", got)
	}

	if _, err := decode[sample](Append(Begin(partition.TrialClusterVersion+1), fullSample)); !errors.As(err, new(*partition.ClusterVersionError)) {
		t.Errorf("at an unknown cluster version: got %v, want a ClusterVersionError", err)
	}
}
