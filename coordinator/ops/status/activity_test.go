package status

import (
	"reflect"
	"testing"
)

func TestMergeKeys(t *testing.T) {
	t.Parallel()
	binary := []byte{0xff}
	got := MergeKeys([]HotKey{
		{Key: "busy", Requests: 30, Traffic: 30, ReadShare: 1}, {Key: "busy", Requests: 10, Traffic: 10},
		{KeyBase64: binary, Requests: 1, Traffic: 900}, {KeyBase64: binary, Requests: 1, Traffic: 100},
		{Key: "both", Requests: 20, Traffic: 500}, {Key: "third", Requests: 19, Traffic: 400},
		{Requests: 15, Traffic: 300}, {Requests: 15, Traffic: 300}, // these may be different keys
	}, 2)
	want := []HotKey{
		{Key: "busy", Requests: 40, Traffic: 40, ReadShare: 0.75},
		{Key: "both", Requests: 20, Traffic: 500},
		{KeyBase64: binary, Requests: 2, Traffic: 1000},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	if MergeKeys(nil, 2) == nil {
		t.Error("got nil, want an empty list")
	}
}
