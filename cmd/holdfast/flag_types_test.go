package main

import (
	"testing"
)

func TestByteSizeNeedsUnit(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]byteSize{"1048576": 1 << 20, "7B": 7, "64KiB": 64 << 10, "256 MiB": 256 << 20, "2GiB": 2 << 30, "1TiB": 1 << 40} {
		var s byteSize
		if err := s.UnmarshalText([]byte(text)); err != nil || s != want {
			t.Errorf("%s: got %d, %v, want %d", text, s, err, want)
		}
	}
	for _, text := range []string{"", "0", "-1", "512", "1048575", "1.5GiB", "MiB", "1 MB", "9999999999TiB"} {
		if new(byteSize).UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q: got no error", text)
		}
	}
}
