package httpguard

import "testing"

func TestCheckHost(t *testing.T) {
	t.Parallel()
	g := New("n1.example:7070", "Store.Example", "")
	for host, allowed := range map[string]bool{
		"n1.example": true, "n1.example:80": true, "N1.EXAMPLE.:7070": true, "store.example": true, "": true,
		"localhost": true, "localhost:7070": true, "127.0.0.1:7070": true, "[::1]:7070": true, "[::1]": true, "10.0.0.7": true,
		"evil.example": false, "evil.example:7070": false, "n1.example.evil.example": false, "localhost.evil.example": false,
		"127.0.0.1.evil.example": false, "1.2.3": false, ":7070": false,
	} {
		if got := g.CheckHost(host) == nil; got != allowed {
			t.Errorf("CheckHost(%q): got allowed %t, want %t", host, got, allowed)
		}
	}

	if New("*").CheckHost("any.example") != nil {
		t.Error("New(\"*\") rejected a name")
	}
}

func TestResponseCache(t *testing.T) {
	t.Parallel()
	var c ResponseCache[int]
	made := 0
	for _, state := range []int{0, 0, 1, 1, 2, 0} {
		body := c.Get(state, func() []byte { made++; return []byte{byte(state)} })
		if body[0] != byte(state) {
			t.Errorf("state %d: got body %v", state, body)
		}
	}
	if made != 4 {
		t.Errorf("encoded %d times, want 4", made)
	}
}
