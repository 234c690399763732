package health

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// All callers share the nodes' responses, which have all names. Each caller sees only those that it may list.
func TestHotKeysShowNamesByCallersPermissions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			keys := []status.HotKey{{Key: "a/1", Requests: 2}, {KeyBase64: []byte("b/\xff"), Requests: 1}}
			w.Write(httpguard.MarshalJSON(status.Report{Node: "n1", HotKeys: &status.HotKeys{Keys: keys}}))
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
			return Local{Map: m, NodeState: func(partition.NodeID) mapjson.NodeState { return "live" }, HasDataNodes: true}, nil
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
			var got status.HotKeys
			if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil ||
				!slices.EqualFunc(got.Keys, c.want, func(k status.HotKey, name string) bool { return k.Key+string(k.KeyBase64) == name }) {
				t.Errorf("%+v: got %d %s, want the names %q", c.grant, w.Code, w.Body, c.want)
			}
		}
	})
}
