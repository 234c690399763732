package status

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/memnet"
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

// All callers share the nodes' responses, which have all names. Each caller sees only those that it may list.
func TestHotKeysShowNamesByCallersPermissions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			keys := []HotKey{{Key: "a/1", Requests: 2}, {KeyBase64: []byte("b/\xff"), Requests: 1}}
			w.Write(httpguard.MarshalJSON(Report{Node: "n1", HotKeys: &HotKeys{Keys: keys}}))
		}))
		defer node.Close()
		authorizer, err := httpaccess.New(httpaccess.Settings{Enabled: true}, httpaccess.Server{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer authorizer.Close()
		client := httprelay.NewClient(nil, memnet.DialHTTP)
		defer client.Close()
		m := &partition.Map{Nodes: []partition.Node{{ID: "n1", HTTPAddr: node.Listener.Addr().String()}}}
		g := NewGatherer(Config{Client: client, Authorizer: authorizer, Local: func() (Local, error) {
			return Local{Map: m, NodeState: func(partition.NodeID) string { return "live" }, HasDataNodes: true}, nil
		}})
		defer g.Close()
		router := chi.NewRouter()
		policy := &access.Policy{}
		g.AddRoutes(authorizer.Routes(router, http.NotFound))

		for i, c := range []struct {
			grant access.Grant
			want  []string
		}{
			{access.Grant{Prefix: "a/", Verbs: access.List}, []string{"a/1", ""}},
			{access.Grant{Verbs: access.Read}, []string{"", ""}},
			{access.Grant{Verbs: access.List}, []string{"a/1", "b/\xff"}},
		} {
			token, text := access.NewToken(access.TokenRandomness{byte(i)})
			token.Role = "role" + strconv.Itoa(i)
			for _, change := range []access.Change{
				access.SetRole{Role: access.Role{Name: token.Role, Capability: access.View, Grants: []access.Grant{c.grant}}},
				access.CreateToken{Token: token},
			} {
				if policy, err = policy.Apply(change, policy.Version+1, access.TimeOf(time.Now())); err != nil {
					t.Fatal(err)
				}
			}
			authorizer.SetPolicy(policy)
			w := httptest.NewRecorder()
			r := httptest.NewRequest("GET", "/v1/hot-keys", http.NoBody)
			r.Header.Set("Authorization", "Bearer "+text)
			router.ServeHTTP(w, r)
			var got HotKeys
			if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil ||
				!slices.EqualFunc(got.Keys, c.want, func(k HotKey, name string) bool { return k.name() == name }) {
				t.Errorf("%+v: got %d %s, want the names %q", c.grant, w.Code, w.Body, c.want)
			}
		}
	})
}
