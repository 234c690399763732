package httpaccess

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
)

func TestCallerLearnsItsPermissions(t *testing.T) {
	t.Parallel()
	openapitest.CheckSchema(t, "Caller", CallerPermissions{})
	s := newTestServer(t, Settings{}, 0)
	s.routes.Add("GET /caller", Identified, s.ServeCaller)
	open := httptest.NewRecorder()
	(*Authorizer)(nil).ServeCaller(open, httptest.NewRequest("GET", "/caller", http.NoBody))

	for want, got := range map[string]*httptest.ResponseRecorder{
		`{"authorization":false,"credential":"none","subject":"","role":"",` +
			`"capability":"admin","grants":[{"prefix":"","verbs":["read","write","list","watch"]}]}`: open,
		`{"authorization":true,"credential":"token","subject":"token/aeaaaaaa","role":"reader",` +
			`"capability":"view","grants":[{"prefix":"a/","verbs":["read","watch"]}]}`: s.do("GET", "/caller", "Bearer "+s.token),
		`{"authorization":true,"credential":"certificate","subject":"client/ci","role":"",` +
			`"capability":"none","grants":[]}`: s.do("GET", "/caller", "", func(r *http.Request) {
			*r = *r.WithContext(WithIdentity(r.Context(), access.Identity{Name: "client/ci"}))
		}),
	} {
		if strings.TrimSpace(got.Body.String()) != want {
			t.Errorf("got %s, want %s", got.Body, want)
		}
	}
}
