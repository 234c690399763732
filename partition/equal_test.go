package partition

import (
	"reflect"
	"testing"
)

// A field that Equal ignores would never reach the followers of the map.
func TestEqualComparesEveryField(t *testing.T) {
	t.Parallel()
	for field := range fieldsOf[Node](t) {
		if changed := withField[Node](field); changed.Equal(&Node{}) {
			t.Errorf("Node.Equal ignores %s", field)
		}
	}
	for field := range fieldsOf[Configuration](t) {
		if changed := withField[Configuration](field); changed.Equal(&Configuration{}) {
			t.Errorf("Configuration.Equal ignores %s", field)
		}
	}
}

func fieldsOf[T any](t *testing.T) map[string]bool {
	t.Helper()
	fields := map[string]bool{}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		fields[f.Name] = true
	}
	if len(fields) < 8 {
		t.Fatalf("got fields %v, want at least 8", fields)
	}
	return fields
}

// withField returns a value in which only the named field is set.
func withField[T any](field string) *T {
	value := new(T)
	f := reflect.ValueOf(value).Elem().FieldByName(field)
	switch f.Kind() {
	case reflect.String:
		f.SetString("x")
	case reflect.Slice:
		f.Set(reflect.MakeSlice(f.Type(), 1, 1))
	case reflect.Map:
		f.Set(reflect.ValueOf(map[string]string{"kv": ":1"}))
	case reflect.Int:
		f.SetInt(1)
	case reflect.Float64:
		f.SetFloat(0.5)
	default:
		f.SetUint(1)
	}
	return value
}

func TestSameAddress(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		a, b Node
		want bool
	}{
		"same peer address":                   {Node{PeerAddr: "a:1", HTTPAddr: "a:2"}, Node{PeerAddr: "a:1", HTTPAddr: "b:2"}, true},
		"other peer address":                  {Node{PeerAddr: "a:1", HTTPAddr: "a:2"}, Node{PeerAddr: "b:1", HTTPAddr: "a:2"}, false},
		"only the first has a peer address":   {Node{PeerAddr: "a:1", HTTPAddr: "a:2"}, Node{HTTPAddr: "a:2"}, false},
		"only the second has a peer address":  {Node{HTTPAddr: "a:2"}, Node{PeerAddr: "a:1", HTTPAddr: "a:2"}, false},
		"no peer address, same HTTP address":  {Node{HTTPAddr: "a:2"}, Node{HTTPAddr: "a:2"}, true},
		"no peer address, other HTTP address": {Node{HTTPAddr: "a:2"}, Node{HTTPAddr: "b:2"}, false},
		"same service address":                {Node{Services: map[string]string{"s": "a:3"}}, Node{Services: map[string]string{"s": "a:3"}}, true},
		"other service address":               {Node{Services: map[string]string{"s": "a:3"}}, Node{Services: map[string]string{"s": "b:3"}}, false},
	} {
		if got := test.a.SameAddress(&test.b); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestRebalanceSettingsLimits(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		r     RebalanceSettings
		valid bool
	}{
		"default": {DefaultRebalance, true},
		"zero":    {RebalanceSettings{}, true},
		"upper limits": {RebalanceSettings{
			MaxConcurrentMoves:        ConcurrentMovesLimit,
			MaxConcurrentMovesPerNode: ConcurrentMovesLimit,
			Throttle:                  ThrottleLimit,
		}, true},
		"too many moves":          {RebalanceSettings{MaxConcurrentMoves: ConcurrentMovesLimit + 1}, false},
		"too many moves per node": {RebalanceSettings{MaxConcurrentMovesPerNode: ConcurrentMovesLimit + 1}, false},
		"negative moves":          {RebalanceSettings{MaxConcurrentMoves: -1}, false},
		"negative moves per node": {RebalanceSettings{MaxConcurrentMovesPerNode: -1}, false},
		"throttle too high":       {RebalanceSettings{Throttle: ThrottleLimit + 1}, false},
		"negative throttle":       {RebalanceSettings{Throttle: -1}, false},
	} {
		if err := test.r.Validate(); (err == nil) != test.valid {
			t.Errorf("%s: got %v, want valid %t", name, err, test.valid)
		}
	}
}

// Messages about a node need an address even if the node has no peer address.
func TestNodeAddress(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n    Node
		want string
	}{
		{Node{PeerAddr: "p:1", HTTPAddr: "h:1"}, "p:1"},
		{Node{HTTPAddr: "h:1", Services: map[string]string{"a": "a:1"}}, "h:1"},
		{Node{Services: map[string]string{"b": "b:1", "a": "a:1"}}, "a:1"},
		{Node{}, "an unknown address"},
	} {
		if got := c.n.Address(); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.n, got, c.want)
		}
	}
}
