package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestDifferencesAreNoticed(t *testing.T) {
	t.Parallel()
	recorded, err := recordLogs(1, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	encoded, _ := json.Marshal(recorded)
	for want, change := range map[string]func(l *logs){
		"":                                    func(*logs) {},
		"coordinators: the state differs":     func(l *logs) { l.Raft[0].Hashes[3]++ },
		"restore snapshot":                    func(l *logs) { l.Raft[0].Snapshot = l.Raft[0].Snapshot[:99] },
		"partition: the state differs":        func(l *logs) { l.Partitions[0].Hashes[0]++ },
		"page: the sample is encoded as":      func(l *logs) { l.Samples["page"][1]++ },
		"receive snapshot":                    func(l *logs) { l.Partitions[0].Chunks[0][1]++ },
		"is decoded, and encoded again, as 0": func(l *logs) { l.Messages["handshake"][0] = []byte{0, 0x91, 1} }, // a field was added
	} {
		var l logs
		if err := json.Unmarshal(encoded, &l); err != nil {
			t.Fatal(err)
		}
		change(&l)
		if err := l.check(t.TempDir()); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
