package coordinator

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/loops"
)

// A plan is expensive for a large map, so each one is used for a second.
func TestPlanIsCached(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Coordinator{scope: lifecycle.New(nil, nil), fsm: fsm.New(nil, nil)}
		c.loops = loops.New(loops.Config{Scope: c.scope})
		c.responses.plan.Get(planKey{forMap: weak.Make(c.fsm.Map())}, func() []byte { return []byte(`"first"`) })
		isFirst := func() bool {
			w := httptest.NewRecorder()
			c.getPlan(w, httptest.NewRequest(http.MethodGet, "/v1/plan", http.NoBody))
			return strings.Contains(w.Body.String(), "first")
		}
		<-time.After(time.Second - 1)
		if !isFirst() {
			t.Error("a second plan was computed within a second")
		}
		<-time.After(1)
		if isFirst() {
			t.Error("after a second: got the first plan, want another one")
		}
	})
}
